//! `waybill config check`: finds the errors in a configuration and its bundles, without starting anything.

mod plan;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Serialize;
use waybill_operations::text::words::counted;
use waybill_service::check::{self, CheckedBundle};
use waybill_service::config::Config;
use waybill_store::hosts::HostRole;

use super::plugin::Compiled;
use crate::cli::arguments::{duration, word};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Subcommand)]
pub(super) enum ConfigCommand {
    /// Check the configuration and all bundles, and list their errors. Needs no database, and connects to nothing.
    ///
    /// No secret is needed unless you pass --secrets, so the command can run in CI.
    #[command(after_help = "Example:\n  waybill config check --config waybill.toml --partners partners\n\n\
Exit code 0: no errors; 4: errors were found; 1: the check itself failed.")]
    Check(Check),
    /// Preview the effect of changed bundles before you deploy them. Changes nothing.
    ///
    /// Compares a directory of bundles with the active ones. Shows the effect on upcoming runs, waiting jobs, rows and
    /// the next file, and anything that a host would refuse. Connects to Waybill's database with the worker role, and
    /// to the source databases of changed destinations.
    #[command(after_help = "Example:\n  waybill config plan proposed --content\n\n\
Exit code 0: no errors; 4: errors were found, or the --fail-on level was reached; 5: something could not be \
checked; 1: the plan itself failed.")]
    Plan(plan::Plan),
}

#[derive(Debug, clap::Args)]
pub(super) struct Check {
    /// The directory of the bundles, instead of the one that the configuration names.
    #[arg(long, value_name = "DIR")]
    partners: Option<PathBuf>,
    /// Check only the configuration.
    #[arg(long, conflicts_with = "partners")]
    no_bundles: bool,
    /// Also read the secrets and certificates that the configuration names, as a reload does.
    #[arg(long)]
    secrets: bool,
    /// The host's roles, as for `serve`. They decide which secrets it needs.
    #[arg(long, env = "WAYBILL_ROLES", value_delimiter = ',', value_parser = word::<HostRole>)]
    roles: Vec<HostRole>,
    #[command(flatten)]
    compiled: Compiled,
}

#[derive(Serialize)]
struct Report {
    valid: bool,
    /// Null if only the defaults and the variables were checked.
    file: Option<String>,
    secrets_checked: bool,
    /// The errors in the configuration. Each bundle has its own list.
    faults: Vec<String>,
    warnings: Vec<String>,
    /// Null if they were not checked.
    bundles: Option<Vec<CheckedBundle>>,
}

impl ConfigCommand {
    pub async fn run(self, file: Option<&Path>, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        match self {
            Self::Check(command) => command.run(file, output).await,
            Self::Plan(command) => Box::pin(command.run(backend, output)).await,
        }
    }
}

impl Check {
    async fn run(self, file: Option<&Path>, output: Output) -> anyhow::Result<Ended> {
        let Self { partners, no_bundles, secrets, roles, compiled } = self;
        let (config, mut faults) = Config::load_with_faults(file);
        let (mut bundles, mut warnings) = (None, Vec::new());
        if let Some(mut config) = config {
            if !roles.is_empty() {
                config.host.roles = roles;
            }
            faults.extend(check::host_faults(&config, secrets));
            let (shortage, damage) = check::signers_findings(&config);
            faults.extend(shortage.into_iter().chain(retention_faults(&config)));
            warnings.extend(damage);
            if !no_bundles {
                let partners = partners.as_deref().unwrap_or(&config.directories.partners);
                match std::fs::read_dir(partners) {
                    Ok(_) => bundles = Some(check_bundles(partners, &config, compiled).await?),
                    Err(error) => faults.push(format!(
                        "the partners directory {} cannot be read ({error}); name it with --partners, or pass --no-bundles",
                        partners.display()
                    )),
                }
            }
        }
        let valid = faults.is_empty() && bundles.iter().flatten().all(|bundle| bundle.faults.is_empty());
        let file = file.map(|file| file.display().to_string());
        let report = Report { valid, file, secrets_checked: secrets, faults, warnings, bundles };
        output.answer(&report, || report.text())?;
        Ok(if valid { Ended::Done } else { Ended::Refused })
    }
}

async fn check_bundles(partners: &Path, config: &Config, compiled: Compiled) -> anyhow::Result<Vec<CheckedBundle>> {
    let (directory, _scratch) = cache(compiled)?;
    Ok(Box::pin(check::bundles(partners, config, directory)).await?)
}

/// The directory for compiled plugins. A user without a cache gets a temporary one, which is deleted when the second value
/// is dropped.
fn cache(compiled: Compiled) -> anyhow::Result<(PathBuf, Option<tempfile::TempDir>)> {
    if let Some(directory) = compiled.directory() {
        return Ok((directory, None));
    }
    let scratch = tempfile::tempdir().context("there is no place for compiled plugins; name one with --cache")?;
    Ok((scratch.path().join("compiled"), Some(scratch)))
}

/// What `waybill purge` would refuse.
fn retention_faults(config: &Config) -> Vec<String> {
    let policy = &config.retention;
    [("history", &policy.history), ("events", &policy.events), ("idempotency_keys", &policy.idempotency_keys)]
        .into_iter()
        .filter_map(|(key, text)| Some(format!("[retention] {key}: {}", duration(text.as_deref()?).err()?)))
        .collect()
}

impl Report {
    /// Lists each changed default once, under the bundles that it may affect.
    fn changed_defaults(&self) -> Vec<String> {
        let mut affected = BTreeMap::<_, Vec<_>>::new();
        for one in self.bundles.iter().flatten() {
            for note in &one.changed_defaults {
                affected.entry(note).or_default().push(one.bundle.as_str());
            }
        }
        if affected.is_empty() {
            return Vec::new();
        }
        let heading = "Changed defaults, which matter only for bundles that ran under 0.7.0 or earlier:".to_owned();
        let notes = affected.iter().map(|(note, bundles)| format!("  {}: {note}", bundles.join(", ")));
        [heading].into_iter().chain(notes).chain([String::new()]).collect()
    }

    fn text(&self) -> String {
        let mut lines = self.changed_defaults();
        lines.extend(self.faults.iter().map(|fault| format!("error: {fault}")));
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        let mut count = self.faults.len();
        for CheckedBundle { bundle, faults, warnings, .. } in self.bundles.iter().flatten() {
            lines.extend(faults.iter().map(|fault| format!("error: bundle {bundle}: {fault}")));
            lines.extend(warnings.iter().map(|warning| format!("warning: bundle {bundle}: {warning}")));
            count += faults.len();
        }
        let found = if count == 0 { "no errors".to_owned() } else { counted(count as u64, "error") };
        let file = self.file.as_deref().unwrap_or("the default configuration (name a file with --config)");
        let bundles = self.bundles.as_ref().map_or_else(
            || ". The bundles were not checked".to_owned(),
            |bundles| format!(" and {}", counted(bundles.len() as u64, "bundle")),
        );
        let secrets = if self.secrets_checked { "" } else { " Secrets were not checked; --secrets does that." };
        lines.push(format!("Found {found} in {file}{bundles}.{secrets}"));
        lines.join("\n")
    }
}
