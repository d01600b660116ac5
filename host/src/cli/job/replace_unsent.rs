//! `waybill job replace-unsent`: one decision for all failed jobs of a destination that sent nothing.

use serde_json::json;
use waybill_operations::jobs;
use waybill_operations::words::counted;
use waybill_store::Pool;

use crate::cli::Ended;
use crate::cli::arguments::{By, Tenant, timestamp, words};
use crate::cli::output::Output;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ReplaceUnsent {
    /// The destination's name or id.
    #[arg(long, value_name = "NAME")]
    destination: String,
    #[command(flatten)]
    tenant: Tenant,
    /// Only deliveries that were created at this time or later (RFC 3339).
    #[arg(long, value_name = "TIME", value_parser = timestamp)]
    since: Option<time::OffsetDateTime>,
    /// The reason, for the record.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: String,
    #[command(flatten)]
    by: By,
    /// Only list them.
    #[arg(long)]
    dry_run: bool,
}

impl ReplaceUnsent {
    pub async fn run(self, pool: &Pool, output: Output) -> anyhow::Result<Ended> {
        let Self { destination, tenant, since, reason, by, dry_run } = self;
        let request = jobs::BulkRequest { destination, since, by: by.name, reason, dry_run };
        let all = jobs::replace_unsent(pool, tenant.resolve(pool).await?, &request).await?;
        for jobs::BulkReplacement { unsent, replacement, refused } in &all {
            let result = replacement.map(|id| format!("replaced by {id}")).or(refused.clone()).unwrap_or_default();
            output.say(
                format!("{}  {}  key {}  {result}", unsent.job, unsent.failure_reason, unsent.delivery_key).trim_end(),
            )?;
        }
        let count = counted(all.iter().filter(|one| one.refused.is_none()).count() as u64, "job");
        let (outcome, done) = if dry_run { ("DryRun", "would be replaced") } else { ("Created", "replaced") };
        output.outcome(outcome, &format!("{count} {done}."), json!({ "jobs": all }))?;
        Ok(Ended::Done)
    }
}
