//! What reconciliation and correction share: a named person decides about an outcome, and sees before it is written what
//! is recorded and what the decision means.

use serde_json::json;
use uuid::Uuid;
use waybill_operations::{OperationError, jobs, words};
use waybill_rules::job::model::Job;
use waybill_store::Pool;

use crate::cli::Ended;
use crate::cli::arguments::{By, OneJob, own};
use crate::cli::output::Output;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Deciding {
    #[command(flatten)]
    pub target: OneJob,
    /// The attempt that you decide about. Default: the job's current one, which is shown.
    #[arg(long, value_name = "UUID")]
    pub attempt: Option<Uuid>,
    /// The reason, for the record.
    #[arg(long, value_name = "WORDS", value_parser = own)]
    pub reason: String,
    /// Where to find the evidence: a ticket, an email, a log.
    #[arg(long, value_name = "REF", value_parser = own)]
    pub evidence: String,
    #[command(flatten)]
    pub by: By,
    /// Only show what is recorded and what the step means.
    #[arg(long)]
    pub dry_run: bool,
}

impl Deciding {
    /// Shows the record and the `consequence`, then has the decision written, unless this is a dry run. `write` answers
    /// with the outcome's code and the job's new state.
    pub async fn run(
        self,
        pool: &Pool,
        output: Output,
        consequence: impl FnOnce(&Job) -> String,
        write: impl AsyncFnOnce(&jobs::PendingDecision) -> Result<(&'static str, String), OperationError>,
    ) -> anyhow::Result<Ended> {
        let request = jobs::DecisionRequest {
            attempt: self.attempt,
            by: self.by.name,
            reason: self.reason,
            evidence: self.evidence,
        };
        let pending = jobs::prepare_decision(pool, self.target.resolve(pool).await?, &request).await?;
        let (record, attempt) = (&pending.record, pending.attempt);
        if self.attempt.is_none() && !attempt.is_nil() {
            output.say(&format!("Using the job's current attempt, {attempt}."))?;
        }
        let (was, means) = (words::state(record.job.status, record.job.failure_reason), consequence(&record.job));
        output.say(&format!("Recorded so far ({was}):"))?;
        for line in record.timeline() {
            output.say(&format!("  {line}"))?;
        }
        output.say(&format!("  Status: {}\nThis step {means}\n", record.status()))?;
        let (outcome, sentence) = if self.dry_run {
            ("DryRun", "Nothing was written. Repeat without --dry-run to record it.".to_owned())
        } else {
            let (outcome, state) = write(&pending).await?;
            (outcome, format!("The job is now recorded as {state}, in your name."))
        };
        let about = json!({
            "job": record.job.id, "attempt": attempt, "was": was, "stood": record.status(),
            "told": record.timeline(), "means": means,
        });
        output.outcome(outcome, &sentence, about)?;
        Ok(Ended::Done)
    }
}
