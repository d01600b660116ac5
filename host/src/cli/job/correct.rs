//! `waybill job correct`: a named person corrects a recorded outcome, once per attempt.

use waybill_api::requests::decisions;
use waybill_api::requests::fields::job_tag;
use waybill_operations::Outcome;
use waybill_rules::job::status::{FailureReason, Status};

use super::decide::Deciding;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Correct {
    #[command(flatten)]
    pub deciding: Deciding,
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
        let Deciding { target, reason, evidence, .. } = &self.deciding;
        let from = if self.from == Recorded::Completed { Status::Completed } else { Status::Failed };
        let to = if self.to == Recorded::Completed { Outcome::Completed } else { Outcome::NotDelivered };
        let request = |attempt, dry_run| decisions::CorrectJob {
            if_match: job_tag(0, from.as_str()),
            to,
            failure_reason: self.failure.map(|code| code.to_string()),
            job: target.job.clone(),
            attempt,
            reason: reason.clone(),
            evidence: evidence.clone(),
            dry_run,
        };
        self.deciding.run(backend, output, request).await
    }
}
