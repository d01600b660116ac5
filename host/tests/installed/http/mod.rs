//! The HTTP API and what is built on it: the console, the remote command line, uploads and monitoring.

mod access;
mod all_tenants;
mod api;
mod approvals;
mod clients;
mod command_line;
pub mod console;
mod kept_files;
mod least_access;
mod monitoring;
mod nginx;
mod sign_in;
mod traces;
mod uploads;
