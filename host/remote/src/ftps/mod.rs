//! The transport for FTPS: FTP over TLS, explicit or implicit. Plain FTP is never used.
//!
//! `settings` reads an `account`. `login` opens the `control` connection, with the certificates and TLS sessions of
//! `tls`. `client` sends commands over it and classifies each `reply`, and `transfer` adds the data connections.
//! `lookup` finds out what is under a name, with the formats of `listing`. `session` makes the single requests.
//!
//! The client is our own because a partner's server must not be able to hang a host or fill its memory. suppaftp 10 has no
//! bound on a reply and no time limit on a command, passes line breaks in arguments on, and needs a plain TCP stream.
//!
//! Promised:
//! - Nothing but `AUTH TLS` is sent before the server has shown a pinned or a verified certificate. Data connections
//!   are encrypted too, resume the TLS session of their login, and go only to the host of the control connection.
//! - FTP has one code for "no such file" and "no permission". A name counts as absent only if the server says so in
//!   words, or if its folder can be entered and a listing, where one is allowed, lacks it.
//!
//! Not promised:
//! - That an upload is whole because the server confirmed it. The end of the data connection is the end of the file, so
//!   most servers also confirm an upload that was cut. The host reads the size back before it publishes.
//! - That an existing name is refused. FTP cannot ask for that. A name is observed before it is written, which protects
//!   only against our own earlier files.

mod account;
mod client;
mod control;
#[cfg(test)]
mod fuzz;
mod listing;
mod login;
mod lookup;
mod reply;
mod session;
pub(crate) mod settings;
mod tls;
mod transfer;

pub use account::FtpsServer;
pub use login::{PresentedCertificate, presented_certificate};
pub use tls::certificate_pin;
