//! `waybill migrate`: roles and schema.

use anyhow::Context as _;
use serde::Serialize;
use waybill_service::app;
use waybill_service::config::{self, Config};
use waybill_store::{self as store, PasswordForm};

use super::output::Output;
use crate::cli::output::Ended;

/// Creates missing roles and applies missing migrations. Safe to run again.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  waybill migrate --admin-url postgres://postgres@localhost/waybill\n\n\
The administrator must be a superuser, or own the database and have CREATEROLE. Each role is a login of its own: use --passwords, or peer or certificate authentication.")]
pub(super) struct Migrate {
    /// The database's URL, with an administrator's login.
    #[arg(long, env = "WAYBILL_ADMIN_URL", value_name = "URL", hide_env_values = true)]
    admin_url: Option<String>,
    /// Give each login the password that this file has for it. Missing ones are generated and added, as
    /// `WAYBILL_PASSWORD_WORKER=…` and so on.
    #[arg(long, value_name = "FILE", group = "given")]
    passwords: Option<std::path::PathBuf>,
    /// Give each login the password that a host would use here: that of `WAYBILL_PASSWORD_WORKER_FILE` or
    /// `WAYBILL_PASSWORD_WORKER`, and so on. Logins that have neither keep theirs.
    #[arg(long, group = "given")]
    passwords_from_env: bool,
    /// Send the passwords themselves, for a service that refuses SCRAM verifiers. The server's log may then have them.
    #[arg(long, requires = "given")]
    plain_passwords: bool,
}

#[derive(Serialize)]
struct Did {
    roles_created: Vec<&'static str>,
    applied: Vec<String>,
    already_applied: usize,
}

impl Migrate {
    pub async fn run(self, config: &Config, embedded: bool, output: Output) -> anyhow::Result<Ended> {
        let private = if embedded { Some(app::start_embedded(config).await?) } else { None };
        let url = match (&private, config::admin_url(self.admin_url)?) {
            (Some(private), _) => private.url(),
            (None, Some(url)) => url,
            (None, None) => {
                anyhow::bail!("no administrator's login; pass --admin-url, set WAYBILL_ADMIN_URL, or use --embedded")
            }
        };
        let form = if self.plain_passwords { PasswordForm::Plain } else { PasswordForm::Verifier };
        let mut generated = None;
        let passwords = match &self.passwords {
            Some(file) => {
                let (passwords, lines) = super::passwords::complete(file)
                    .with_context(|| format!("{} cannot be used for the passwords", file.display()))?;
                generated = lines.map(|lines| (file, lines));
                Some((passwords, format!("each login has the password that is in {}", file.display())))
            }
            None if self.passwords_from_env => {
                let passwords = super::passwords::from_environment(form)?;
                let logins: Vec<_> = passwords.iter().map(|(role, _)| role.login()).collect();
                Some((passwords, format!("the password was set for {}", logins.join(", "))))
            }
            None => None,
        };
        let did = store::migrate(&url).await.context("the database was not migrated")?;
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
            store::set_passwords(&url, &passwords, form)
                .await
                .with_context(|| format!("the database is migrated, but the logins' passwords were not set{hint}"))?;
            output.say(&done)?;
        }
        let did = Did {
            roles_created: did.roles_created.iter().map(|role| role.login()).collect(),
            applied: did.applied.iter().map(|one| format!("{:04} {}", one.version, one.description)).collect(),
            already_applied: did.already_applied,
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
            text
        })?;
        if let Some(private) = private {
            private.stop().await?;
        }
        Ok(Ended::Done)
    }
}
