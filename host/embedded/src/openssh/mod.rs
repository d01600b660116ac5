//! A private OpenSSH server on 127.0.0.1, which plays the partner in `waybill demo` and in the tests.
//!
//! Its keys, configuration and logs are in one private directory. Every session logs its operations there, which gives
//! the server's own account of what arrived. It can be stopped and restarted on the same port.

mod client;
mod configuration;
mod error;
mod server;

pub use error::OpenSshError;
pub use server::{OpenSsh, Settings, end_left_behind};
