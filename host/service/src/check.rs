//! Finds what a host would refuse in its configuration and its bundles, without a database and without any connection.
//!
//! `waybill config check` uses both functions, and a reload the first. What only the database can refuse, such as a changed
//! bundle with an unchanged revision, is left to `waybill config plan`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use uuid::Uuid;
use waybill_outbox::DispatcherSettings;
use waybill_plugin::{ExaminedBundle, PluginError, PluginSettings, Plugins};
use waybill_postgres::AddressError;
use waybill_remote::SecretRef;
use waybill_rules::environment::Environment;
use waybill_rules::job::status::Role;
use waybill_store::hosts::HostRole;
use waybill_web::check as web;
use waybill_web::notify::HeartbeatUrl;

use crate::config::{self, Config};

pub(crate) const NOTHING_TO_DO: &str =
    "this host has nothing to do: give it the role worker or upkeep, or set [http] listen for the role api";

/// Returns the errors that affect only a host, and that [`Config::load_with_faults`] therefore leaves out. With
/// `with_secrets`, it also reads the secrets and certificates that the host's roles need, and so blocks.
pub fn host_faults(config: &Config, with_secrets: bool) -> Vec<String> {
    let (works, drains) = (config.runs(HostRole::Worker), config.runs(HostRole::Upkeep));
    let mut faults = Vec::new();
    if !HostRole::ALL.into_iter().any(|role| config.runs(role)) {
        faults.push(NOTHING_TO_DO.to_owned());
    }
    faults.extend(database_fault(config, with_secrets));
    faults.extend(config.signers_fault().filter(|_| works || drains));
    faults.extend(broker_fault(config, with_secrets && (works || drains)));
    let dispatcher = DispatcherSettings {
        page: config.dispatcher.page,
        lease: Duration::from_secs(config.dispatcher.lease_seconds),
        ..DispatcherSettings::new("")
    };
    faults.extend(waybill_outbox::check_settings(&dispatcher).err().map(|error| format!("[dispatcher] {error}")));
    let of_web = web::http(&config.http, with_secrets && config.http.listen.is_some())
        .into_iter()
        .chain(config.watcher.heartbeat_url.as_deref().and_then(|url| HeartbeatUrl::new(url).err()))
        .chain(config.webhook.iter().flat_map(|one| web::webhook(one, with_secrets && drains)))
        .chain(config.notify.iter().flat_map(|one| web::notify(one, with_secrets && drains)));
    faults.extend(of_web.map(|fault| fault.0));
    if with_secrets {
        faults.extend(password_file_faults(config));
        faults.extend(upload_secret_faults(config));
    }
    faults
}

/// Returns the errors and the warnings about the allowed signers with which a host would still start.
pub fn signers_findings(config: &Config) -> (Option<String>, Option<String>) {
    let loads_bundles = config.runs(HostRole::Worker) || config.runs(HostRole::Upkeep);
    let Some(policy) = config.signature_policy().filter(|_| loads_bundles) else { return (None, None) };
    let Ok(allowed) = policy.read_signers() else { return (None, None) };
    let in_table = |text| format!("[signatures] {text}");
    (policy.shortage_of(&allowed).map(in_table), policy.damage_of(&allowed).map(in_table))
}

fn database_fault(config: &Config, with_secrets: bool) -> Option<String> {
    // A path in the URL can contain the database role's name, so the URL is checked with a role that this host uses.
    let logins = [(HostRole::Worker, Role::Worker), (HostRole::Upkeep, Role::Recovery)];
    let login = logins.into_iter().find(|(role, _)| config.runs(*role)).map_or(Role::Api, |(_, login)| login);
    match waybill_postgres::parse(config.database.url.as_deref()?, Some(login.login())).err()? {
        AddressError::UnreadableFile { .. } if !with_secrets => None,
        error => Some(format!("[database] url cannot be used: {error}")),
    }
}

fn password_file_faults(config: &Config) -> Vec<String> {
    let logins = [
        (HostRole::Api, Role::Api),
        (HostRole::Worker, Role::Worker),
        (HostRole::Upkeep, Role::Dispatcher),
        (HostRole::Upkeep, Role::Recovery),
        (HostRole::Upkeep, Role::Reconciler),
    ];
    let needed = logins.into_iter().filter(|(role, _)| config.runs(*role));
    let faults = needed.filter_map(|(_, login)| {
        let error = waybill_store::read_secret(&config::password_file(login)?).err()?;
        Some(format!("{}_FILE: {error}", config::password_variable(login)))
    });
    faults.collect()
}

fn broker_fault(config: &Config, with_secrets: bool) -> Option<String> {
    let mut settings = config.broker.nats()?;
    if !with_secrets {
        (settings.credentials_file, settings.ca_file) = (None, None);
        // One of these two without the other is an error that is found before either is read.
        if settings.certificate_file.is_some() && settings.key_file.is_some() {
            (settings.certificate_file, settings.key_file) = (None, None);
        }
    }
    settings.check().err().map(|why| format!("[broker] {why}"))
}

fn upload_secret_faults(config: &Config) -> Vec<String> {
    let own = &config.uploads;
    let files = [&own.access_key_file, &own.secret_key_file, &own.session_token_file, &own.proxy_password_file];
    let variables = [&own.access_key_env, &own.secret_key_env, &own.session_token_env, &own.proxy_password_env];
    let files = files.into_iter().flatten().cloned().map(SecretRef::StoreKeyFile);
    let secrets = files.chain(variables.into_iter().flatten().cloned().map(SecretRef::StoreKeyEnv));
    secrets.filter_map(|secret| secret.read().err()).map(|error| format!("[uploads] {error}")).collect()
}

/// What was found in one bundle.
#[derive(Debug, Serialize)]
pub struct CheckedBundle {
    /// The name of its directory.
    pub bundle: String,
    /// Each of these would make a host refuse it, or one of its destinations.
    pub faults: Vec<String>,
    pub warnings: Vec<String>,
    /// The defaults that have changed in this version and may affect it.
    pub changed_defaults: Vec<String>,
}

/// Loads every bundle as a host does, which reads no secret. Plugins are compiled into the directory `compiled`.
pub async fn bundles(partners: &Path, config: &Config, compiled: PathBuf) -> Result<Vec<CheckedBundle>, PluginError> {
    let examined = waybill_plugin::examine_all(partners, &config.plugins.limits)?;
    let plugins = Plugins::open(&PluginSettings::new(compiled))?.requiring(config.signature_policy());
    let now = waybill_telemetry::wall_clock();
    let (mut checked, mut holders) = (Vec::new(), HashMap::new());
    for mut one in examined {
        let mut faults: Vec<_> = one.problems.iter().map(ToString::to_string).collect();
        let (mut warnings, mut changed_defaults) = (Vec::new(), Vec::new());
        if faults.is_empty() {
            match plugins.load_one(&partners.join(&one.bundle)).await {
                Ok(bundle) => {
                    one.take_refusals(&bundle);
                    warnings = bundle.warnings();
                    warnings.extend(bundle.destinations.iter().flat_map(|one| one.schedule_warnings(now)));
                    changed_defaults = crate::changed_defaults::of_bundle(&bundle);
                }
                Err(refused) => faults.push(refused.fault.to_string()),
            }
            faults.extend(taken_names(&one, &mut holders));
        }
        faults.extend(one.refused.iter().map(ToString::to_string));
        checked.push(CheckedBundle { bundle: one.bundle, faults, warnings, changed_defaults });
    }
    Ok(checked)
}

/// Finds the destination names that are already taken, which a running host would learn from the database. `holders`
/// maps each tenant's destination that was seen so far to its bundle.
fn taken_names(bundle: &ExaminedBundle, holders: &mut HashMap<(Environment, Uuid, String), String>) -> Vec<String> {
    let taken = bundle.destinations.iter().filter_map(|one| {
        let key = (Environment::or_production(one.version().environment), one.tenant, one.name.clone());
        let holder = holders.insert(key, bundle.bundle.clone())?;
        Some(format!(
            "bundle {holder} has a destination named {:?} for the same tenant; choose another name in {}",
            one.name,
            one.version().file
        ))
    });
    taken.collect()
}
