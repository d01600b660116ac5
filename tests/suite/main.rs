//! The tests that call the host's crates directly. They are one binary, so that wasmtime is linked once.
//!
//! `tests/README.md` lists the folders, and `tests/requirements.md` explains the ids in the tests' names.

mod bad_input;
mod broker;
mod conventions;
mod delivery;
mod functions;
mod fuzz;
mod kit;
mod languages;
mod lost_database_replies;
mod permissions;
mod plugin;
mod recovery;
mod row_isolation;
mod servers;
mod settling;
mod sftp_sessions;
mod simulation;
mod source;
mod store;
mod tidy;
mod transports;
