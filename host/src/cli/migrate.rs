//! `waybill migrate`: roles and schema.

use anyhow::Context as _;
use serde::Serialize;
use waybill_operations::{Message, OperationError};
use waybill_rules::environment::Environment;
use waybill_service::app;
use waybill_service::config::{self, Config};
use waybill_store::{self as store, PasswordForm};

use super::output::Output;
use crate::cli::output::Ended;

/// Creates missing roles and applies missing migrations. Safe to run again.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  waybill migrate --admin-url postgres://postgres@localhost/waybill\n\n\
It also applies Waybill's functions, views and triggers, and restores any that were changed by hand. \
The administrator must be a superuser, or own the database and have CREATEROLE. Each of Waybill's database roles \
logs in separately: use --passwords, or peer or certificate authentication.")]
pub(super) struct Migrate {
    /// The database URL, with an administrator's credentials.
    #[arg(long, env = "WAYBILL_ADMIN_URL", value_name = "URL", hide_env_values = true)]
    admin_url: Option<String>,
    /// Set the database roles' passwords from this file. Missing ones are generated and added, as
    /// `WAYBILL_PASSWORD_WORKER=…` and so on.
    #[arg(long, value_name = "FILE", group = "given")]
    passwords: Option<std::path::PathBuf>,
    /// Set the database roles' passwords from `WAYBILL_PASSWORD_WORKER_FILE` or `WAYBILL_PASSWORD_WORKER`, and so on. A
    /// role with neither variable keeps its password.
    #[arg(long, group = "given")]
    passwords_from_env: bool,
    /// Send plain-text passwords, for a service that refuses SCRAM verifiers. They may then appear in the server's log.
    #[arg(long, requires = "given")]
    plain_passwords: bool,
    /// Set the database's environment: development, test, staging or production. Hosts then serve only the destinations
    /// of that environment. Destinations without an environment count as production.
    #[arg(long, value_name = "NAME")]
    environment: Option<Environment>,
}

#[derive(Serialize)]
struct Did {
    roles_created: Vec<&'static str>,
    applied: Vec<String>,
    already_applied: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    environment: Option<Environment>,
}

impl Migrate {
    pub async fn run(self, config: &Config, embedded: bool, output: Output) -> anyhow::Result<Ended> {
        // The environment can be named while `serve --embedded` runs.
        let running = (embedded && self.environment.is_some()).then(|| app::running_embedded_url(config)).flatten();
        let private = if embedded && running.is_none() { Some(app::start_embedded(config).await?) } else { None };
        let url = match (&private, running.or(config::admin_url(self.admin_url)?)) {
            (Some(private), _) => private.url(),
            (None, Some(url)) => url,
            (None, None) => {
                anyhow::bail!(
                    "database administrator credentials are required; pass --admin-url, set \
                     WAYBILL_ADMIN_URL, or use --embedded"
                )
            }
        };
        let form = if self.plain_passwords { PasswordForm::Plain } else { PasswordForm::Verifier };
        let mut generated = None;
        let passwords = match &self.passwords {
            Some(file) => {
                let (passwords, lines) = super::passwords::complete(file)
                    .with_context(|| format!("{} cannot be used for the passwords", file.display()))?;
                generated = lines.map(|lines| (file, lines));
                Some((passwords, format!("the database roles' passwords are in {}", file.display())))
            }
            None if self.passwords_from_env => {
                let passwords = super::passwords::from_environment(form)?;
                let logins: Vec<_> = passwords.iter().map(|(role, _)| role.login()).collect();
                Some((passwords, format!("the password was set for {}", logins.join(", "))))
            }
            None => None,
        };
        let did = store::migrate(&url).await.context("the database was not brought up to date")?;
        if let Some(environment) = self.environment
            && let Err(error) = name_environment(&url, environment, output).await
        {
            if let Some(private) = private {
                private.stop().await?;
            }
            return Err(error);
        }
        if let Some((passwords, done)) = passwords {
            if let Some(warning) = super::passwords::spare_neighbors(&url, &passwords, generated.is_some()).await? {
                output.notice(&warning);
            }
            if let Some((file, lines)) = generated {
                super::passwords::append(file, &lines)
                    .with_context(|| format!("{} cannot be used for the passwords", file.display()))?;
            }
            let hint =
                if self.plain_passwords { "" } else { " (if the server refuses verifiers, add --plain-passwords)" };
            store::set_passwords(&url, &passwords, form).await.with_context(|| {
                format!("the database is migrated, but the database roles' passwords were not set{hint}")
            })?;
            output.say(&done)?;
        }
        let did = Did {
            roles_created: did.roles_created.iter().map(|role| role.login()).collect(),
            applied: did.applied.iter().map(|one| format!("{:04} {}", one.version, one.description)).collect(),
            already_applied: did.already_applied,
            environment: self.environment,
        };
        output.answer(&did, || {
            let mut text = String::new();
            for role in &did.roles_created {
                text.push_str(&format!("created role {role}\n"));
            }
            for migration in &did.applied {
                text.push_str(&format!("applied {migration}\n"));
            }
            if did.applied.is_empty() && did.roles_created.is_empty() {
                text.push_str("already up to date: ");
            }
            text.push_str(&format!("{} migrations applied in total", did.applied.len() + did.already_applied));
            text.extend(did.environment.map(|environment| format!("\nthe database's environment is {environment}")));
            text
        })?;
        if let Some(private) = private {
            private.stop().await?;
        }
        Ok(Ended::Done)
    }
}

async fn name_environment(url: &str, wanted: Environment, output: Output) -> anyhow::Result<()> {
    let change = store::environment::set(url, wanted).await.context("the database's environment could not be set")?;
    if change.environment != wanted.name() {
        let text = format!(
            "this database is already in use for {}, which cannot be changed; check its address. If it is a \
             copy that is meant for {wanted}, run `waybill database restored` on it first",
            change.environment
        );
        return Err(OperationError::conflict("OtherEnvironment", Message::new(text)).into());
    }
    if change.disabled > 0 {
        output.notice(&format!(
            "This is a copy of another environment's database, so its destinations ({}) are disabled and \
             their names can be reused. The database is still in recovery mode: waybill database show",
            change.disabled
        ));
    }
    Ok(())
}
