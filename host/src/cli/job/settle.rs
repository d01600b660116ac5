//! `waybill job settle`: a named person states whether a file has arrived, whatever is recorded so far.

use uuid::Uuid;
use waybill_api::requests::decisions;
use waybill_api::verbs as api;
use waybill_operations::Outcome;
use waybill_rules::job::status::{FailureReason, Role};

use crate::cli::arguments::{By, OneJob, own};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};
use crate::cli::verbs;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Settle {
    #[command(flatten)]
    target: OneJob,
    /// The attempt that the decision applies to [default: the job's current attempt].
    #[arg(long, value_name = "UUID")]
    attempt: Option<Uuid>,
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = own)]
    reason: String,
    /// Where to find the evidence: a ticket, an email, a log.
    #[arg(long, value_name = "REF", value_parser = own)]
    evidence: String,
    #[command(flatten)]
    by: By,
    /// Only show what is recorded and what the step means.
    #[arg(long)]
    dry_run: bool,
    /// Whether the file reached the partner.
    #[arg(long, value_enum, ignore_case = true)]
    outcome: Found,
    /// Correct an outcome that is already recorded. This is possible only once.
    #[arg(long)]
    anyway: bool,
    /// The code of a delivery that turns out to have failed: `NotDelivered` (the default), `FinalNameOccupied` or `OriginalDelivered`.
    #[arg(long, value_name = "CODE", value_parser = decisions::failure_code, requires = "anyway")]
    failure: Option<FailureReason>,
    #[command(flatten)]
    confirm: verbs::Confirm,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Found {
    /// The partner has this attempt's file.
    #[value(alias = "completed")]
    Delivered,
    /// The partner does not have it or refused it, and this attempt can no longer deliver it.
    #[value(aliases = ["NotDelivered", "not_delivered"])]
    NotDelivered,
}

impl From<Found> for Outcome {
    fn from(found: Found) -> Self {
        match found {
            Found::Delivered => Self::Completed,
            Found::NotDelivered => Self::NotDelivered,
        }
    }
}

impl Settle {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { target, attempt, reason, evidence, by, dry_run, .. } = &self;
        let session = backend.open(Role::Corrector, &target.tenant, Some(by)).await?;
        let request = api::Settle {
            job: target.job.clone(),
            outcome: self.outcome.into(),
            attempt: *attempt,
            reason: Some(reason.clone()),
            evidence: Some(evidence.clone()),
            anyway: self.anyway,
            failure_reason: self.failure.map(|code| code.to_string()),
            dry_run: true,
            confirm: self.confirm.code.clone(),
        };
        let preview = session.call(request.clone()).await?;
        let decision: decisions::Decision = serde_json::from_value(preview.about.more.clone().into())?;
        self.show(&decision, output)?;
        if *dry_run {
            return verbs::print(output, &preview);
        }
        let (attempt, confirm) = (Some(decision.attempt), Some(preview.about.plan_code));
        verbs::print(output, &session.call(api::Settle { attempt, confirm, dry_run: false, ..request }).await?)
    }

    /// Shows what is recorded and what the decision means.
    fn show(&self, decision: &decisions::Decision, output: Output) -> anyhow::Result<()> {
        let decisions::Decision { attempt, was, stood, told, means, .. } = decision;
        if self.attempt.is_none() && !attempt.is_nil() {
            output.say(&format!("Using the job's current attempt, {attempt}."))?;
        }
        output.say(&format!("Recorded so far ({was}):"))?;
        for line in told {
            output.say(&format!("  {line}"))?;
        }
        output.say(&format!("  Status: {stood}\nThis step {means}\n"))
    }
}
