//! Reads a PostgreSQL address as psql does, or refuses it and names the unsupported parameter.
//!
//! sqlx ignores unknown parameters and interprets some others differently. So the address is parsed here, and sqlx gets
//! only what it handles correctly. No error repeats a value, which could be a secret.

mod address;
mod certificates;
mod client;
mod parameters;
mod target;
mod tls;

pub use address::{Address, Server, is_tls_failure, parse, parse_source, place};
pub use certificates::{CertificateCheck, tls_client};
pub use parameters::AddressError;
pub use target::Target;
