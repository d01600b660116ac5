//! Connections, migrations, and the running of conditional writes.
//!
//! Throughout this crate, `act` or `ACT` is the name of an operation, which appears in its error messages.

pub mod boundary;
pub mod clock;
pub mod connection;
mod connection_cache;
mod connector;
mod definitions;
pub mod environment;
pub mod error;
pub mod found;
pub mod installation;
pub mod login;
pub mod migrate;
pub mod passwords;
pub mod pooler;
pub mod pools;
pub mod rows;
mod servers;
pub mod statement;
pub mod storable;
pub mod timestamp;
pub mod write;
