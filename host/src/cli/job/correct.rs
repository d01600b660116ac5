//! `waybill job correct`: a named person corrects a recorded outcome, once per attempt.

use waybill_operations::{Message, OperationError, jobs};
use waybill_rules::job::status::FailureReason;
use waybill_store::{Corrected, Pool};

use super::decide::Deciding;
use crate::cli::Ended;
use crate::cli::output::Output;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Correct {
    #[command(flatten)]
    pub deciding: Deciding,
    /// What is recorded.
    #[arg(long, value_enum)]
    from: Recorded,
    /// What it should be.
    #[arg(long, value_enum)]
    to: Recorded,
    /// The failure code, with `--to failed`: `NotDelivered` (the default), `FinalNameOccupied` or `OriginalDelivered`.
    #[arg(long, value_name = "CODE", value_parser = code)]
    failure: Option<FailureReason>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Recorded {
    /// The partner has the file.
    Completed,
    /// The partner does not have the file, or refused it.
    Failed,
}

/// The codes that can be true of an authorized attempt.
fn code(text: &str) -> Result<FailureReason, String> {
    match text.parse() {
        Ok(
            code @ (FailureReason::NotDelivered | FailureReason::FinalNameOccupied | FailureReason::OriginalDelivered),
        ) => Ok(code),
        Ok(FailureReason::BuildFailed | FailureReason::AttemptsExhausted) => {
            Err("that code is only for attempts that were never authorized to deliver".to_owned())
        }
        Err(_) => Err("the codes are NotDelivered, FinalNameOccupied and OriginalDelivered".to_owned()),
    }
}

impl Correct {
    pub async fn run(self, pool: &Pool, output: Output) -> anyhow::Result<Ended> {
        let corrected = self.corrected()?;
        let state = match corrected {
            Corrected::ToCompleted => "Completed".to_owned(),
            Corrected::ToFailed(code) => format!("Failed/{code}"),
        };
        let write = async |pending: &jobs::PendingDecision| {
            jobs::correct(pool, pending, corrected).await.map(|()| ("Corrected", state))
        };
        self.deciding.run(pool, output, |job| jobs::correction_consequence(job, corrected), write).await
    }

    fn corrected(&self) -> Result<Corrected, OperationError> {
        match (self.from, self.to, self.failure) {
            (Recorded::Failed, Recorded::Completed, None) => Ok(Corrected::ToCompleted),
            (Recorded::Completed, Recorded::Failed, code) => {
                Ok(Corrected::ToFailed(code.unwrap_or(FailureReason::NotDelivered)))
            }
            (Recorded::Failed, Recorded::Completed, Some(code)) => Err(OperationError::conflict(
                "CodeWithoutFailure",
                Message::new(format!("A completed job has no failure code; omit --failure {code}.")),
            )),
            (Recorded::Completed, Recorded::Completed, _) | (Recorded::Failed, Recorded::Failed, _) => {
                Err(OperationError::conflict(
                    "NothingToCorrect",
                    Message::new("--from and --to must differ; nothing was written."),
                ))
            }
        }
    }
}
