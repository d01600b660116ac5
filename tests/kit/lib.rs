//! What the tests share: a database a test, real and faulty SFTP servers, small disks, waiting without sleeping.
//!
//! The servers come from [`waybill_embedded`]; nothing here is a second way to start them. Fixtures return
//! `anyhow::Result`, so that a broken fixture tells why, and clean up when dropped.

pub mod certificates;
pub mod database;
pub mod failover;
pub mod house;
pub mod moto;
pub mod nats;
pub mod object_store;
pub mod operations;
pub mod partner_server;
mod process;
pub mod proxy;
mod reach;
pub mod services;
pub mod sftp_raw;
pub mod sshd;
pub mod tmpfs;
mod upkeep;
pub mod wait;

pub use database::Database;
pub use house::{House, Plan};
pub use moto::Moto;
pub use object_store::ObjectStore;
pub use operations::Operation;
pub use partner_server::{PartnerServer, Product};
pub use process::{cap_resources, switch};
pub use proxy::Proxy;
pub use reach::Reach;
pub use sftp_server::SftpServer;
pub use sshd::Sshd;
pub use tmpfs::SmallDisk;
pub use waybill_simulated::{self as sftp_server, ssh};
