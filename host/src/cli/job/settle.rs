//! `waybill job settle`: a named person states whether a file has arrived, whatever is recorded so far.

use waybill_api::requests::decisions;
use waybill_api::verbs as api;
use waybill_operations::Outcome;
use waybill_rules::job::status::{FailureReason, Role};

use super::decide::Deciding;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};
use crate::cli::verbs;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Settle {
    #[command(flatten)]
    deciding: Deciding,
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
pub(super) enum Found {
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
        let Deciding { target, attempt, reason, evidence, by, dry_run } = &self.deciding;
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
        self.deciding.show(&decision, output)?;
        if *dry_run {
            return verbs::print(output, &preview);
        }
        let (attempt, confirm) = (Some(decision.attempt), Some(preview.about.plan_code));
        verbs::print(output, &session.call(api::Settle { attempt, confirm, dry_run: false, ..request }).await?)
    }
}
