//! Tests of the fixtures themselves, so that a failure in any other test points to the host.

mod client;
mod database;
mod embedded_openssh;
mod embedded_postgres;
mod sftp_raw;
mod sftp_server;
mod sshd;
