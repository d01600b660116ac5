//! The last write of a delivery. One statement moves the job from Delivering to Completed, Failed or `OutcomeUnknown`,
//! writes the event, and schedules the reconciler's later checks of the partner's server (a row in `looks`).

use std::time::Duration;

use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::evidence::Evidence;
use waybill_rules::job::evidence_codes;
use waybill_rules::job::status::{FailureReason, Status};

use crate::database::boundary::{AskTheRow, Boundary, landed_if};
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::storable;
use crate::database::write::Write;
use crate::restores::journal_entries::journal_outcome;

/// How a delivery ended, according to the verdict on its evidence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryOutcome {
    /// The evidence meets the condition agreed with the partner. Refused unless the attempt passed the publish fence.
    Completed,
    /// It is proven that this attempt did not write the final name.
    Failed(FailureReason),
    /// The file may or may not have arrived. Later evidence or a person must settle that.
    OutcomeUnknown,
}

impl DeliveryOutcome {
    /// The job's new status.
    pub const fn status(self) -> Status {
        match self {
            Self::Completed => Status::Completed,
            Self::Failed(_) => Status::Failed,
            Self::OutcomeUnknown => Status::OutcomeUnknown,
        }
    }

    /// The failure reason, if the job has failed.
    pub const fn failure_reason(self) -> Option<FailureReason> {
        match self {
            Self::Failed(reason) => Some(reason),
            Self::Completed | Self::OutcomeUnknown => None,
        }
    }
}

/// The end of an authorized attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finish {
    pub job: Uuid,
    pub attempt: Uuid,
    pub outcome: DeliveryOutcome,
    /// The grounds for the verdict, which are stored in the event.
    pub proof: serde_json::Value,
    /// The delay before the reconciler first checks the partner's server.
    pub look_after: Duration,
    /// How long an acknowledgment may still arrive, if the contract has one. Checks for it are scheduled whatever the
    /// outcome is.
    pub acknowledgment_within: Option<Duration>,
}

/// Records a delivery's outcome and the attempt's last evidence, in one commit.
///
/// It is refused if recovery took the job over first. Then neither is recorded, and the attempt may only append evidence.
pub async fn finish_delivery(pool: &Pool, finish: Finish, receipt: Option<&Evidence>) -> Result<Write<()>, StoreError> {
    let receipt = receipt
        .map(evidence_codes::to_stored)
        .transpose()
        .map_err(|error| StoreError::unreadable("finish_delivery", error))?
        .map(storable::document);
    let Finish { job, attempt, outcome, proof, look_after, acknowledgment_within } = finish;
    let (status, reason) = (outcome.status(), outcome.failure_reason());
    let detail = storable::document(serde_json::json!({ "outcome": status, "reason": reason, "proof": proof }));
    let boundary = Boundary {
        act: "finish_delivery",
        job,
        tenant: None,
        ask: AskTheRow::AfterALostAnswer,
        landed: landed_if(move |found| (found.is(status, attempt) && found.failure_reason == reason).then_some(None)),
    };
    let mut write = boundary
        .run(pool, async move |mut connection| {
            let row = sqlx::query_file!(
                "src/attempts/finish_delivery.sql",
                job,
                attempt,
                status.as_str(),
                reason.map(FailureReason::as_str),
                detail,
                look_after.as_secs_f64(),
                acknowledgment_within.map(|within| within.as_secs_f64()),
                receipt
            )
            .fetch_optional(&mut *connection)
            .await?;
            Ok(row.map(|row| row.for_journal))
        })
        .await?;
    if let Write::Written(outcome) = &mut write
        && let Some(outcome) = outcome.take()
    {
        journal_outcome(pool, JobId(job), AttemptId(attempt), outcome).await;
    }
    Ok(write.map(drop))
}
