//! Configuration: a TOML file, overridden by the environment. Beside the options of commands, only this module and
//! `variables` read Waybill's own variables.
//!
//! Every value has a safe default but the database's address. Passwords are never written in the file: they come from
//! the environment (`WAYBILL_PASSWORD_WORKER` and so on) or from PostgreSQL's own password file.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use waybill_bundle::signatures::{MOST_SIGNERS, SignaturePolicy};
use waybill_rules::job::status::Role;
use waybill_store::hosts::HostRole;
use waybill_telemetry::log::{LogFilter, error_chain};
use waybill_web::notify::Notify;
use waybill_web::settings::{Http, Webhook};

use crate::parsing;
pub use crate::tables::{
    Broker, Database, Directories, Dispatcher, Host, Log, Plugins, Reconciler, Recovery, Retention, Signatures,
    Sweeper, Watcher, Worker,
};

/// Everything that `waybill serve` needs to know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    pub database: Database,
    /// The file that `database.url` was read from. New connections read it again.
    #[serde(skip)]
    pub database_url_file: Option<PathBuf>,
    pub directories: Directories,
    pub plugins: Plugins,
    pub signatures: Option<Signatures>,
    pub worker: Worker,
    pub dispatcher: Dispatcher,
    pub sweeper: Sweeper,
    pub recovery: Recovery,
    pub reconciler: Reconciler,
    pub host: Host,
    pub log: Log,
    pub http: Http,
    pub webhook: Vec<Webhook>,
    pub notify: Vec<Notify>,
    pub watcher: Watcher,
    pub broker: Broker,
    pub retention: Retention,
    pub uploads: waybill_uploads::UploadSettings,
}

/// Why the configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("the configuration file {path} cannot be read; create it, or name another with --config")]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("the configuration file {path} is invalid: {what}")]
    Wrong { path: PathBuf, what: String },
    #[error(
        "no database is configured; set [database] url in the configuration or WAYBILL_DATABASE_URL, or use --embedded for a private one"
    )]
    NoDatabase,
    /// A value that cannot be worked with.
    #[error("{0}")]
    Value(String),
}

impl Config {
    /// Reads the file, if one is named, and the environment.
    pub fn load(path: Option<&Path>) -> Result<Self, ConfigError> {
        let config = Self::assemble(path, Self::parse)?;
        config.check()?;
        Ok(config)
    }

    /// Like [`Self::load`], but it goes on after an error and returns all of them. A key that cannot be read is left
    /// out of the configuration. There is none if the file is unreadable or not TOML.
    pub fn load_with_faults(path: Option<&Path>) -> (Option<Self>, Vec<String>) {
        let (mut faults, mut is_toml) = (Vec::new(), true);
        let assembled = Self::assemble(path, |path, text| {
            let (config, found) = parsing::readable_part::<Self>(text);
            faults.extend(found.into_iter().map(|what| format!("{} {what}", path.display())));
            is_toml = config.is_some();
            Ok(config.unwrap_or_default())
        });
        let config = assembled.inspect_err(|error| faults.push(error_chain(error))).ok().filter(|_| is_toml);
        faults.extend(config.iter().flat_map(Self::faults));
        (config, faults)
    }

    fn assemble(
        path: Option<&Path>,
        parse: impl FnOnce(&Path, &str) -> Result<Self, ConfigError>,
    ) -> Result<Self, ConfigError> {
        let mut config = match path {
            None => Self::default(),
            Some(path) => {
                let bytes = std::fs::File::open(path)
                    .and_then(waybill_rules::text::bounded)
                    .map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
                let text = waybill_rules::text::decode(&bytes)
                    .map_err(|fault| ConfigError::Wrong { path: path.to_owned(), what: fault.to_string() })?;
                parse(path, &text)?
            }
        };
        config = crate::variables::apply(config).map_err(ConfigError::Value)?;
        config.broker.nats_url = variable("WAYBILL_NATS_URL").or(config.broker.nats_url);
        if let Some(partners) = variable("WAYBILL_PARTNERS") {
            config.directories.partners = partners.into();
        }
        if let Some(compiled) = variable("WAYBILL_PLUGIN_CACHE") {
            config.directories.compiled = Some(compiled.into());
        }
        if let Some(data) = variable("WAYBILL_DATA") {
            config.directories.data = data.into();
        }
        if let Some(file) = variable("WAYBILL_DATABASE_URL_FILE") {
            config.database.url = Some(secret_file("WAYBILL_DATABASE_URL_FILE", &file)?);
            config.database_url_file = Some(file.into());
        }
        // Whoever reads an error about it may not know where this program was started.
        if let Ok(whole) = std::path::absolute(&config.directories.partners) {
            config.directories.partners = whole;
        }
        Ok(config)
    }

    fn parse(path: &Path, text: &str) -> Result<Self, ConfigError> {
        toml::from_str(text)
            .map_err(|error| ConfigError::Wrong { path: path.to_owned(), what: parsing::explain(text, &error) })
    }

    fn check(&self) -> Result<(), ConfigError> {
        self.faults().into_iter().next().map_or(Ok(()), |fault| Err(ConfigError::Value(fault)))
    }

    /// Returns the errors that make the configuration unusable for every command.
    fn faults(&self) -> Vec<String> {
        let (worker, reconciler, mut faults) = (&self.worker, &self.reconciler, Vec::new());
        let mut wrong = |what: &str| faults.push(what.to_owned());
        if worker.concurrency == 0 {
            wrong("[worker] concurrency is 0: nothing would ever be delivered");
        }
        if worker.max_attempts < 1 {
            wrong("[worker] max_attempts must be at least 1");
        }
        if worker.renew_seconds == 0 || worker.renew_seconds > worker.lease_seconds / 2 {
            wrong(
                "[worker] renew_seconds must be at most half of lease_seconds, so that one failed renewal does not lose the job",
            );
        }
        if let Some((name, least, most)) = self.plugins.limits.out_of_range() {
            wrong(&format!("[plugins.limits] {name} must be from {least} to {most}"));
        }
        if self.signatures.as_ref().is_some_and(|one| !(1..=MOST_SIGNERS).contains(&one.required)) {
            wrong(&format!("[signatures] required must be from 1 to {MOST_SIGNERS}"));
        }
        if let Err(error) = self.uploads() {
            wrong(&error.to_string());
        }
        if let Err(error) = self.log_filter() {
            wrong(&error.to_string());
        }
        let mut names = std::collections::BTreeSet::new();
        let mut channels = self.webhook.iter().map(|one| &one.name).chain(self.notify.iter().map(|one| &one.name));
        if !channels.all(|name| (1..=100).contains(&name.len()) && names.insert(name)) {
            wrong("each [[webhook]] and each [[notify]] needs a unique name of at most 100 bytes");
        }
        let seconds = [
            ("[dispatcher] max_claims", self.dispatcher.max_claims.into()),
            ("[dispatcher] max_failures", self.dispatcher.max_failures.into()),
            ("[plugins] every_seconds", self.plugins.every_seconds),
            ("[watcher] every_seconds", self.watcher.every_seconds.into()),
            ("[watcher] checks_every_seconds", self.watcher.checks_every_seconds.into()),
            ("[sweeper] every_seconds", self.sweeper.every_seconds),
            ("[recovery] every_seconds", self.recovery.every_seconds),
            ("[reconciler] every_seconds", reconciler.every_seconds),
            ("[reconciler] first_wait_seconds", reconciler.first_wait_seconds),
            ("[reconciler] lease_seconds", reconciler.lease_seconds),
        ];
        for (name, _) in seconds.iter().filter(|(_, seconds)| *seconds == 0) {
            wrong(&format!("{name} must be at least 1"));
        }
        faults
    }

    /// True if the host does the work of this role. The role `api` needs an address to listen at.
    pub(crate) fn runs(&self, role: HostRole) -> bool {
        self.host.roles.contains(&role) && (role != HostRole::Api || self.http.listen.is_some())
    }

    pub fn log_filter(&self) -> Result<LogFilter, ConfigError> {
        let wrong = |why: String| {
            ConfigError::Value(format!(
                "[log] filter cannot be used ({why}); write it like \"info,waybill::delivery=debug\""
            ))
        };
        // The library takes any other word for the name of a module, and then logs nothing else, not even errors.
        let mut words = self.log.filter.split(',').map(str::trim).filter(|word| !word.contains('='));
        if let Some(word) = words.find(|word| word.parse::<tracing::level_filters::LevelFilter>().is_err()) {
            return Err(wrong(format!("{word:?} is not a log level")));
        }
        LogFilter::parse(&self.log.filter).map_err(|error| wrong(error.to_string()))
    }

    pub fn partners_directory(&self) -> waybill_api::PartnersDirectory {
        waybill_api::PartnersDirectory {
            path: self.directories.partners.clone(),
            limits: self.plugins.limits,
            compiled: self.directories.compiled.clone().unwrap_or_else(|| self.directories.data.join("compiled")),
            signatures: self.signature_policy(),
        }
    }

    pub fn signature_policy(&self) -> Option<SignaturePolicy> {
        let Signatures { allowed_signers, required } = self.signatures.clone()?;
        Some(SignaturePolicy { allowed_signers, required })
    }

    /// Says why the allowed signers cannot be used. It blocks to read their file.
    pub(crate) fn signers_fault(&self) -> Option<String> {
        Some(format!("[signatures] {}", self.signature_policy()?.fault(&self.directories.partners)?))
    }

    pub fn uploads(&self) -> Result<waybill_uploads::Uploads, ConfigError> {
        waybill_uploads::Uploads::new(&self.uploads).map_err(ConfigError::Value)
    }

    /// The database's address.
    pub fn database_url(&self) -> Result<&str, ConfigError> {
        self.database.url.as_deref().ok_or(ConfigError::NoDatabase)
    }
}

/// The password of a database role, if the environment gives one.
pub fn password(role: Role) -> Option<String> {
    variable(&password_variable(role))
}

/// The file with the password of a database role, where the environment names one. It takes the place of [`password`].
pub fn password_file(role: Role) -> Option<PathBuf> {
    variable(&format!("{}_FILE", password_variable(role))).map(PathBuf::from)
}

/// The administrator's URL: the one that was given, or else the one in the file that the environment names.
pub fn admin_url(given: Option<String>) -> Result<Option<String>, ConfigError> {
    match (given, variable("WAYBILL_ADMIN_URL_FILE")) {
        (None, Some(file)) => secret_file("WAYBILL_ADMIN_URL_FILE", &file).map(Some),
        (given, _) => Ok(given),
    }
}

fn secret_file(variable: &str, file: &str) -> Result<String, ConfigError> {
    waybill_store::read_secret(Path::new(file)).map_err(|error| ConfigError::Value(format!("{variable}: {error}")))
}

/// The environment variable that holds the password of a database role.
pub fn password_variable(role: Role) -> String {
    format!("WAYBILL_PASSWORD_{}", role.login().trim_start_matches("waybill_").to_uppercase())
}

#[expect(clippy::disallowed_methods, reason = "this is the place that reads the environment")]
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use waybill_bundle::Limits;

    use super::*;

    #[test]
    fn an_empty_file_is_a_safe_configuration() {
        let config = Config::parse(Path::new("waybill.toml"), "").unwrap();
        assert_eq!(config, Config::default());
        config.check().unwrap();
    }

    #[test]
    fn plg_03_a_plugin_limit_that_is_not_set_keeps_its_default() {
        let config = Config::parse(Path::new("waybill.toml"), "[plugins.limits]\nmemory_mib = 2048\n").unwrap();
        assert_eq!(config.plugins.limits, Limits { memory_mib: 2048, ..Limits::most() });
        let error = Config::parse(Path::new("waybill.toml"), "[plugins.limits]\nmemory = 1\n").unwrap_err().to_string();
        assert!(error.contains("line 2") && error.contains("memory_mib"), "{error}");
        let nothing = Config::parse(Path::new("waybill.toml"), "[plugins.limits]\nmemory_mib = 0\n").unwrap();
        let error = nothing.check().unwrap_err().to_string();
        assert_eq!(error, "[plugins.limits] memory_mib must be from 1 to 4096");
    }

    #[test]
    fn a_wrong_key_is_named_with_its_line() {
        let error = Config::parse(Path::new("waybill.toml"), "[worker]\nconcurency = 3\n").unwrap_err().to_string();
        assert!(error.contains("waybill.toml") && error.contains("line 2") && error.contains("concurency"), "{error}");
        assert!(error.contains("concurrency"), "the known keys are listed: {error}");
    }

    #[test]
    fn a_lease_too_short_to_survive_one_failed_renewal_is_refused() {
        let mut config = Config::default();
        config.worker.renew_seconds = 40;
        assert!(config.check().unwrap_err().to_string().contains("at most half"));
    }
}
