//! The interface of a transport, and the parts that transports share.
//!
//! A transport implements three things. Its [`settings::Settings`] read its keys of `destinations.toml`, and
//! give a [`connector::Connector`]. That describes the account and opens a [`requests::Transport`], which sends the
//! requests. `host/docs/transports.md` has the steps for adding one.

pub(crate) mod api;
pub(crate) mod asked_wait;
pub(crate) mod capabilities;
pub(crate) mod connection_state;
pub(crate) mod connector;
pub(crate) mod dial;
pub(crate) mod http;
pub(crate) mod limits;
pub(crate) mod new_file;
pub(crate) mod open_session;
pub(crate) mod readable;
pub(crate) mod recipe;
pub(crate) mod reply_fields;
pub(crate) mod requests;
pub(crate) mod server_facts;
pub(crate) mod settings;
pub(crate) mod signature;
pub(crate) mod tls;
pub(crate) mod verifier;
