//! A private PostgreSQL in one directory, which the host creates on first use, starts, watches and stops.
//!
//! It has no TCP port, and its Unix socket is in a directory that only its account and root can enter. That is why
//! roles need no password. A file lock ensures that one process at a time runs the server of a directory. PostgreSQL
//! refuses to run as root, so under root it runs as `postgres` or `nobody`.
//!
//! Roles and tables are created by `waybill-store`, not here.

mod account;
mod binaries;
mod error;
mod postmaster;
mod server;
mod socket;

pub use error::PostgresError;
pub use postmaster::Address;
pub use server::{Durability, Postgres, Settings, address_of, running, stop_running};

/// The superuser that the first start makes. Only set-up uses it; the host's own roles have no such power.
pub const SUPERUSER: &str = "waybill_admin";
