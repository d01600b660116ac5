//! `waybill job reconcile` and `job correct`, which `job settle` has superseded.

use waybill_api::requests::decisions::{self, CorrectJob, ReconcileJob};
use waybill_api::requests::fields::job_tag;
use waybill_operations::Outcome;
use waybill_rules::job::status::{FailureReason, Status};

use super::decide::Deciding;
use super::settle::Found;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Reconcile {
    #[command(flatten)]
    deciding: Deciding,
    /// Whether the file reached the partner.
    #[arg(long, value_enum, ignore_case = true)]
    outcome: Found,
}

impl Reconcile {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        self.deciding.reconcile(backend, self.outcome, output).await
    }
}

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Correct {
    #[command(flatten)]
    deciding: Deciding,
    /// What is recorded.
    #[arg(long, value_enum, ignore_case = true)]
    from: Recorded,
    /// What it should be.
    #[arg(long, value_enum, ignore_case = true)]
    to: Recorded,
    /// The failure code, with `--to failed`: `NotDelivered` (the default), `FinalNameOccupied` or `OriginalDelivered`.
    #[arg(long, value_name = "CODE", value_parser = decisions::failure_code)]
    failure: Option<FailureReason>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Recorded {
    /// The partner has the file.
    Completed,
    /// The partner does not have the file, or refused it.
    Failed,
}

impl Correct {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let from = if self.from == Recorded::Completed { Status::Completed } else { Status::Failed };
        let to = if self.to == Recorded::Completed { Outcome::Completed } else { Outcome::NotDelivered };
        self.deciding.correct(backend, from, to, self.failure, output).await
    }
}

impl Deciding {
    /// Settles an unknown outcome, or closes a job that recovery mode has paused.
    async fn reconcile(&self, backend: &Backend, found: Found, output: Output) -> anyhow::Result<Ended> {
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
    async fn correct(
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
