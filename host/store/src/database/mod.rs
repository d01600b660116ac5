//! Connections, migrations, and how a conditional write is run and answered.

pub mod boundary;
pub mod clock;
pub mod connection;
mod connection_cache;
mod connector;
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
