//! Requests a cancellation, and says truthfully what came of it.

use std::time::Duration;

use uuid::Uuid;
use waybill_rules::job::status::CancellationOutcome;
use waybill_store::{self as store, Cancellation, CancellationRequest, Pool};

use super::read::not_found;
use crate::action::{Action, Input, JobRef};
use crate::error::OperationError;
use crate::explain;
use crate::message::Message;

/// A cancellation waits this long for the row's lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct CancelRequest {
    /// A request that is repeated with its id gets its first answer.
    pub id: Uuid,
    pub by: String,
    pub reason: Option<String>,
}

/// The job is canceled, or asked to stop.
#[derive(Debug)]
pub struct CancelAnswer {
    pub outcome: CancellationOutcome,
    pub sentence: String,
}

/// A request that comes too late is recorded too, and answered as a refusal.
pub async fn cancel(pool: &Pool, job: JobRef, request: CancelRequest) -> Result<CancelAnswer, OperationError> {
    let CancelRequest { id, by, reason } = request;
    let request = CancellationRequest {
        tenant: job.tenant,
        job: job.id,
        id,
        requested_by: by,
        reason,
        lock_timeout: LOCK_TIMEOUT,
    };
    let refusal = match store::request_cancellation(pool, request).await? {
        Cancellation::Recorded(recorded) => {
            let (outcome, sentence) =
                (recorded.outcome, explain::cancellation(recorded.outcome, recorded.found_status));
            match outcome {
                CancellationOutcome::CanceledWhileQueued
                | CancellationOutcome::StopRequested
                | CancellationOutcome::StopAlreadyRequested
                | CancellationOutcome::AlreadyCanceled => return Ok(CancelAnswer { outcome, sentence }),
                CancellationOutcome::AlreadyEnded | CancellationOutcome::TooLate => {
                    OperationError::conflict(outcome.as_str(), Message::new(sentence))
                }
            }
        }
        Cancellation::NotFound => return Err(not_found(job)),
        Cancellation::RequestIdReused => {
            let text = "This request id was already used for another job or by someone else; nothing was recorded. Use a new one.";
            OperationError::conflict("RequestIdReused", Message::new(text))
        }
        Cancellation::HistoryUnknown => {
            let text = "The database was restored or failed over since this job was written, and may have lost what \
                        became of it. So it is not known whether anything was sent, and nothing was recorded. First \
                        ask the partner whether they have it. To cancel it then, disable its destination, so that it is \
                        not sent, and say what was lost: ";
            OperationError::conflict("HistoryUnknown", Message::new(text).action(Action::AcceptLoss))
        }
        Cancellation::Busy => {
            let text = "The job was busy, so it is not known whether it can still be stopped, nor whether this request was recorded. Repeat with ";
            OperationError::try_again("Busy", Message::new(text).input(Input::RequestId).text(format!(" {id}.")))
        }
    };
    Err(refusal.with("request_id", id.to_string()))
}
