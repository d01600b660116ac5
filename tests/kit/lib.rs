//! The fixtures that the tests share. `tests/README.md` says which one to choose.
//!
//! Fixtures return `anyhow::Result`, so that a broken fixture tells why, and they clean up when they are dropped.

pub mod api_host;
pub mod bundle_directory;
pub mod certificates;
mod clock;
pub mod database;
pub mod failover;
pub mod files;
pub mod helm_release;
pub mod in_process_host;
pub mod installation;
pub mod operations;
mod process;
pub mod program;
pub mod proxy;
mod reach;
pub mod real_servers;
pub mod seeded_database;
mod servers;
pub mod services;
pub mod sftp_partner;
pub mod switchover;
pub mod tmpfs;
mod tools;
pub mod wait;

pub use api_host::ApiHost;
pub use bundle_directory::BundleDirectory;
pub use database::Database;
pub use files::{is_current, released_dump, repository};
pub use in_process_host::{InProcessHost, Plan};
pub use installation::Installation;
pub use operations::Operation;
pub use process::{cap_resources, leave_out, switch};
pub use program::{CommandOutput, Process};
pub use proxy::Proxy;
pub use reach::Reach;
pub use real_servers::RealServers;
pub use seeded_database::{Attempt, SeededDatabase};
pub use servers::ftps_server::FtpsServer;
pub use servers::https_api::HttpsApi;
pub use servers::moto::Moto;
pub use servers::mysql::MysqlServer;
pub use servers::object_store::ObjectStore;
pub use servers::partner_server::{PartnerServer, Product};
pub use servers::real_store::RealStore;
pub use servers::sshd::Sshd;
pub use servers::{https_api, moto, mysql, nats, object_store, partner_server, sftp_raw, sshd};
pub use sftp_partner::SftpPartner;
pub use sftp_server::SftpServer;
pub use tmpfs::SmallDisk;
pub use tools::{built_plugin, extra_tool, programs};
pub use waybill_simulated::{self as sftp_server, ssh};
