//! What the three transports (SFTP, directories and object stores) have in common.

pub(crate) mod connection_state;
pub(crate) mod dial;
pub(crate) mod limits;
pub(crate) mod open_session;
pub(crate) mod readable;
pub(crate) mod server_facts;
