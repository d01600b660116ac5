//! `waybill job retry --destination`, and the older `job replace-unsent`: one decision for all failed jobs of a destination that sent nothing.

use waybill_api::requests::fields::Words;
use waybill_api::requests::replacements;
use waybill_rules::job::status::Role;
use waybill_store::Timestamp;

use super::Waiting;
use crate::cli::arguments::{By, Tenant, timestamp, words};
use crate::cli::backend::{Backend, Session};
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
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: String,
    #[command(flatten)]
    by: By,
    /// Only list them.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    waiting: Waiting,
}

impl ReplaceUnsent {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Api, &self.tenant, Some(&self.by)).await?;
        let Self { destination, since, reason, dry_run, .. } = self;
        let request = replacements::ReplaceUnsent { destination, since, reason: Words(reason), dry_run };
        replace_unsent(&session, request, self.waiting, output).await
    }
}

pub(super) async fn replace_unsent(
    session: &Session,
    request: replacements::ReplaceUnsent,
    waiting: Waiting,
    output: Output,
) -> anyhow::Result<Ended> {
    let done = session.call(request).await?;
    for waybill_operations::jobs::BulkReplacement { unsent, replacement, refused } in &done.about.jobs {
        let result = replacement.map(|id| format!("replaced by {id}")).or(refused.clone()).unwrap_or_default();
        output.say(
            format!("{}  {}  key {}  {result}", unsent.job, unsent.failure_reason, unsent.delivery_key).trim_end(),
        )?;
    }
    let jobs: Vec<_> = done.about.jobs.iter().filter_map(|one| one.replacement).collect();
    waiting.after(session, output, &done, format!("{}: {}", done.outcome, done.sentence), &jobs).await
}
