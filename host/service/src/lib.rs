//! Loads a host's configuration, and starts and connects the components that `waybill serve` runs.

pub mod app;
mod assembly;
mod changed_defaults;
mod changes;
mod channels;
pub mod check;
pub mod config;
mod database;
mod expiries;
mod heartbeat;
mod logins;
pub mod memory;
mod parsing;
pub mod reference;
mod reload;
mod self_check;
mod tables;
mod variables;
