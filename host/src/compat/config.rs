//! What version 0.2.0 exported as `waybill::config`.

use std::path::Path;

use waybill_service::config::{self as current, Broker, Host, Retention, Watcher};
pub use waybill_service::config::{
    ConfigError, Database, Directories, Dispatcher, Plugins, Reconciler, Recovery, Sweeper, Worker, password,
    password_variable,
};
use waybill_uploads::UploadSettings;
use waybill_web::settings::{Http, Webhook};

/// The released shape of [`waybill_service::config::Config`]. It refuses the tables that were added since, as it did then.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    pub database: Database,
    pub directories: Directories,
    pub plugins: Plugins,
    pub worker: Worker,
    pub dispatcher: Dispatcher,
    pub sweeper: Sweeper,
    pub recovery: Recovery,
    pub reconciler: Reconciler,
    pub host: Host,
    pub http: Http,
    pub webhook: Vec<Webhook>,
    pub broker: Broker,
    pub retention: Retention,
    pub uploads: UploadSettings,
}

impl Config {
    pub fn load(path: Option<&Path>) -> Result<Self, ConfigError> {
        let read = current::Config::load(path)?;
        if !read.notify.is_empty() || read.watcher != Watcher::default() {
            return Err(ConfigError::Value("[[notify]] and [watcher] work only with `waybill serve`".to_owned()));
        }
        if read.signatures.is_some() {
            return Err(ConfigError::Value("[signatures] works only with `waybill serve`".to_owned()));
        }
        if read.log != current::Log::default() {
            return Err(ConfigError::Value("[log] works only with `waybill serve`".to_owned()));
        }
        Ok(Self {
            database: read.database,
            directories: read.directories,
            plugins: read.plugins,
            worker: read.worker,
            dispatcher: read.dispatcher,
            sweeper: read.sweeper,
            recovery: read.recovery,
            reconciler: read.reconciler,
            host: read.host,
            http: read.http,
            webhook: read.webhook,
            broker: read.broker,
            retention: read.retention,
            uploads: read.uploads,
        })
    }

    pub fn database_url(&self) -> Result<&str, ConfigError> {
        self.database.url.as_deref().ok_or(ConfigError::NoDatabase)
    }

    pub fn partners_directory(&self) -> waybill_api::PartnersDirectory {
        self.current().partners_directory()
    }

    pub fn uploads(&self) -> Result<waybill_uploads::Uploads, ConfigError> {
        self.current().uploads()
    }

    pub(super) fn current(&self) -> current::Config {
        let own = self.clone();
        current::Config {
            database: own.database,
            directories: own.directories,
            plugins: own.plugins,
            worker: own.worker,
            dispatcher: own.dispatcher,
            sweeper: own.sweeper,
            recovery: own.recovery,
            reconciler: own.reconciler,
            host: own.host,
            http: own.http,
            webhook: own.webhook,
            broker: own.broker,
            retention: own.retention,
            uploads: own.uploads,
            ..current::Config::default()
        }
    }
}
