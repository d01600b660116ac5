//! `waybill job replace-unsent`: one decision for all failed jobs of a destination that sent nothing.

use waybill_api::requests::fields::Words;
use waybill_api::requests::replacements;
use waybill_rules::job::status::Role;
use waybill_store::Timestamp;

use crate::cli::arguments::{By, Tenant, timestamp, words};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ReplaceUnsent {
    /// The destination's name or id.
    #[arg(long, value_name = "NAME")]
    destination: String,
    #[command(flatten)]
    tenant: Tenant,
    /// Only deliveries that were created at this time or later (RFC 3339).
    #[arg(long, value_name = "TIME", value_parser = timestamp)]
    since: Option<Timestamp>,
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
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Api, &self.tenant, Some(&self.by)).await?;
        let Self { destination, since, reason, dry_run, .. } = self;
        let done =
            session.call(replacements::ReplaceUnsent { destination, since, reason: Words(reason), dry_run }).await?;
        for waybill_operations::jobs::BulkReplacement { unsent, replacement, refused } in &done.about.jobs {
            let result = replacement.map(|id| format!("replaced by {id}")).or(refused.clone()).unwrap_or_default();
            output.say(
                format!("{}  {}  key {}  {result}", unsent.job, unsent.failure_reason, unsent.delivery_key).trim_end(),
            )?;
        }
        output.done(&done, "")
    }
}
