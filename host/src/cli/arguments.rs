//! Arguments that several commands have, and how they are read.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use uuid::Uuid;
use waybill_operations::JobRef;
use waybill_operations::tenants::{self, TenantError};
use waybill_rules::job::status::Status;
use waybill_store::Pool;

/// Arguments that turn out to be wrong only after they were parsed. The exit code is that of any wrong argument.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct UsageError(pub String);

#[derive(Debug, Clone, clap::Args)]
pub(super) struct Tenant {
    /// The tenant's name or id. Not needed while there is only one.
    #[arg(id = "tenant", long, env = "WAYBILL_TENANT", value_name = "TENANT")]
    pub typed: Option<String>,
}

impl Tenant {
    /// The tenant that is meant. An id is not looked up.
    pub async fn resolve(&self, pool: &Pool) -> anyhow::Result<Uuid> {
        let typed = self.typed.as_deref().map(str::trim);
        if let Some(Ok(id)) = typed.map(str::parse) {
            return Ok(id);
        }
        tenants::choose(&tenants::list(pool).await?, typed).map_err(|error| {
            let advice = match error {
                TenantError::NoneYet => {
                    "Add one with `waybill partner add`, and wait until `waybill serve` reports it as served"
                }
                TenantError::Unknown { .. } | TenantError::Ambiguous { .. } => {
                    "Name one with --tenant or WAYBILL_TENANT"
                }
            };
            UsageError(format!("{error}. {advice}")).into()
        })
    }
}

/// The job that a command is about.
#[derive(Debug, clap::Args)]
pub(super) struct OneJob {
    /// The job's id.
    #[arg(value_parser = job_id)]
    pub job: Uuid,
    #[command(flatten)]
    tenant: Tenant,
}

impl OneJob {
    pub async fn resolve(&self, pool: &Pool) -> anyhow::Result<JobRef> {
        Ok(JobRef { tenant: self.tenant.resolve(pool).await?, id: self.job })
    }
}

#[derive(Debug, Clone, clap::Args)]
pub(super) struct By {
    /// Your name, for the record.
    #[arg(id = "as", long, env = "WAYBILL_AS", value_name = "WHO", value_parser = words)]
    pub name: String,
}

/// What was typed, without blanks around it.
pub(super) fn words(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("must not be empty; it is recorded".to_owned()),
        words => own(words),
    }
}

/// What suggested commands leave for the person to fill in.
const TO_FILL_IN: [&str; 5] = ["YOU", "WHY", "WHERE", "WORDS", "REF"];

/// Refuses what was left of a suggested command.
pub(super) fn own(text: &str) -> Result<String, String> {
    if TO_FILL_IN.contains(&text.trim()) {
        return Err("this is a placeholder; replace it with your own words, which are recorded".to_owned());
    }
    Ok(text.to_owned())
}

/// A job's id.
pub(super) fn job_id(text: &str) -> Result<Uuid, String> {
    text.parse().map_err(|_| "use the job's id (a UUID), not its key; `waybill job list` shows both".to_owned())
}

pub(super) fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write it as NAME=VALUE")?;
    if name.is_empty() { Err("the name is missing".to_owned()) } else { Ok((name.to_owned(), value.to_owned())) }
}

pub(super) fn timestamp(text: &str) -> Result<OffsetDateTime, String> {
    OffsetDateTime::parse(text, &Rfc3339)
        .map_err(|_| "write it in RFC 3339, for example 2026-12-01T06:00:00Z".to_owned())
}

pub(super) fn status(text: &str) -> Result<Status, String> {
    text.parse().map_err(|_| {
        let known: Vec<&str> = Status::ALL.iter().map(|status| status.as_str()).collect();
        format!("the states are {}", known.join(", "))
    })
}
