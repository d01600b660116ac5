//! The servers that a test can start, other than PostgreSQL: real programs, and simulated ones.

pub mod ftps_server;
pub mod https_api;
pub mod moto;
pub mod mysql;
pub mod nats;
pub mod object_store;
pub mod partner_server;
pub mod real_store;
pub mod sftp_raw;
pub mod sshd;
