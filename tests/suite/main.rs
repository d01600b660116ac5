//! The tests that call the host's crates directly. They are one binary, so that wasmtime is linked once.
//!
//! `tests/README.md` lists the folders, and `tests/requirements.md` explains the ids in the tests' names.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "in a test's helper a panic is the failed test"
)]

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
