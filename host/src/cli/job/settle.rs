//! `waybill job settle`: a named person states whether a file has arrived, whatever is recorded so far.

use waybill_api::requests::decisions::{self, CorrectJob, ReconcileJob};
use waybill_api::requests::fields::job_tag;
use waybill_api::requests::job_reads::ExplainJob;
use waybill_operations::Outcome;
use waybill_operations::explain::DeliveryState;
use waybill_rules::job::status::{FailureReason, Role, Status};

use super::decide::Deciding;
use super::offers;
use crate::cli::arguments::UsageError;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Settle {
    #[command(flatten)]
    deciding: Deciding,
    /// What you found out.
    #[arg(long, value_enum, ignore_case = true)]
    outcome: Found,
    /// Overturn an outcome that is already recorded. This is possible only once.
    #[arg(long)]
    anyway: bool,
    /// The code of a delivery that turns out to have failed: `NotDelivered` (the default), `FinalNameOccupied` or `OriginalDelivered`.
    #[arg(long, value_name = "CODE", value_parser = decisions::failure_code, requires = "anyway")]
    failure: Option<FailureReason>,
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
    pub async fn run(mut self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Deciding { target, by, dry_run, .. } = &self.deciding;
        let session = backend.open(Role::Api, &target.tenant, Some(by)).await?;
        let story = session.call(ExplainJob { job: target.job.clone() }).await?;
        let dry_run = *dry_run;
        // A key stands for its job whose outcome is unknown, also if a later one has ended.
        if story.delivery.state == DeliveryState::Unknown
            && !story.job.starts_with(&target.job)
            && self.failure.is_none()
        {
            if story.delivery.job.to_string() != story.job {
                self.deciding.target.job = story.delivery.job.to_string();
            }
            return self.deciding.reconcile(backend, self.outcome, output).await;
        }
        let recorded = [(Status::Completed, Found::Delivered), (Status::Failed, Found::NotDelivered)]
            .into_iter()
            .find(|(status, _)| story.state.starts_with(status.as_str()));
        match recorded {
            None if self.failure.is_some() => {
                Err(UsageError("--failure is only for a job that is recorded as delivered".to_owned()).into())
            }
            None => self.deciding.reconcile(backend, self.outcome, output).await,
            Some((_, outcome)) if outcome == self.outcome => {
                Err(offers::refusal("AlreadySettled", "That is recorded already, so nothing was written.", &story))
            }
            // A look may have settled the job since the person last saw it.
            Some(_) if !self.anyway && !dry_run => {
                let why = "The opposite is recorded, so nothing was written. Read why, and add --anyway if the record is wrong.";
                Err(offers::refusal("AlreadySettled", why, &story))
            }
            Some((status, _)) => {
                self.deciding.correct(backend, status, self.outcome.into(), self.failure, output).await
            }
        }
    }
}

impl Deciding {
    /// Settles an unknown outcome, or closes a job that is held back.
    pub(super) async fn reconcile(&self, backend: &Backend, found: Found, output: Output) -> anyhow::Result<Ended> {
        let request = |attempt, dry_run| ReconcileJob {
            outcome: found.into(),
            job: self.target.job.clone(),
            attempt,
            reason: self.reason.clone(),
            evidence: self.evidence.clone(),
            dry_run,
        };
        self.run(backend, output, request).await
    }

    /// Changes the outcome, if `from` is still recorded.
    pub(super) async fn correct(
        &self,
        backend: &Backend,
        from: Status,
        to: Outcome,
        failure: Option<FailureReason>,
        output: Output,
    ) -> anyhow::Result<Ended> {
        let request = |attempt, dry_run| CorrectJob {
            if_match: job_tag(0, from.as_str()),
            to,
            failure_reason: failure.map(|code| code.to_string()),
            job: self.target.job.clone(),
            attempt,
            reason: self.reason.clone(),
            evidence: self.evidence.clone(),
            dry_run,
        };
        self.run(backend, output, request).await
    }
}
