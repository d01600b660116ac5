//! A host as a whole: its configuration, and its parts put together.

pub mod app;
mod assembly;
pub mod config;
mod database;
mod expiries;
mod heartbeat;
mod logins;
pub mod reference;
mod tables;
