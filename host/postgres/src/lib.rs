//! An address of PostgreSQL means what it means to psql, or is refused by the name of the parameter.
//!
//! sqlx drops parameters that it does not know, and reads some others in its own way. So the address is taken apart
//! here, and sqlx gets only what it reads rightly. No error repeats a value, which could be a secret.

mod address;
mod client;
mod parameters;
mod tls;

pub use address::{Address, is_tls_failure, parse, place};
pub use parameters::AddressError;
