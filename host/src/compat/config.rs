//! What version 0.2.0 exported as `waybill::config`.

pub use waybill_service::config::{
    Config, ConfigError, Database, Directories, Dispatcher, Plugins, Reconciler, Recovery, Sweeper, Worker, password,
    password_variable,
};
