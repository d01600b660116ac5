//! Rules for the repository: what may import what, what a statement may say, and that each requirement has a test.
//!
//! These tests read the sources as text and syntax; each check is also shown to fail on a source that breaks it.

mod error_codes;
mod ids;
mod imports;
mod manual;
mod plugin_interface;
mod repository;
mod requirements;
mod settings;
mod sources;
mod statements;
mod stored_state;
mod terms;
mod tools;
