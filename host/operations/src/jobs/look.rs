//! Requests a check of the partner's server for a job's file (a "look"), or for all files of its set or run.
//!
//! This only makes the check due. A running host carries it out.

use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId, TenantId};
use waybill_rules::job::status::Status;
use waybill_store::{self as store, ComingLook, Pool};

use super::read::record;
use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::explain;
use crate::text::words;

/// Returns the jobs whose files will be checked.
pub async fn request_look(pool: &Pool, job: JobRef, by: &str) -> Result<Vec<Uuid>, OperationError> {
    let before = record(pool, job).await?;
    super::read::require_history(pool, &before.job).await?;
    if before.held || before.key_in_doubt() {
        return Err(OperationError::conflict(
            "HistoryUnknown",
            Message::new(before.status()).see(Action::Explain(job)),
        ));
    }
    let has_files = before.later_looks().is_some() || before.has_files_beneath();
    if has_files && store::halted_destinations(pool).await?.contains(&before.job.destination) {
        let text = "Its destination is disabled or needs attention, so no host contacts that server.";
        return Err(OperationError::conflict(
            "DestinationHalted",
            Message::new(text).see(Action::ListDestinations { tenant: job.tenant }),
        ));
    }
    // A job without an attempt has nothing to check.
    match store::request_look(
        pool,
        TenantId(job.tenant),
        JobId(job.id),
        AttemptId(before.job.attempt.unwrap_or_default()),
        by,
    )
    .await
    {
        Ok(due) if due.is_empty() => Err(refusal(&record(pool, job).await?)),
        Ok(due) => Ok(due),
        Err(error) => Err(OperationError::of_write(error, Action::Explain(job))),
    }
}

/// Explains from the job's current state why no check was made due.
fn refusal(now: &explain::Record) -> OperationError {
    let job = &now.job;
    let (state, explain) = (words::state(job.status, job.failure_reason), Action::Explain(job.into()));
    let (code, text) = match (now.later_looks().map(|looks| looks.next), job.status) {
        (Some(ComingLook::UnderWay), _) => {
            let text = "A host is checking the partner's server right now. What it finds appears in: ";
            return OperationError::try_again("UnderWay", Message::new(text).action(explain));
        }
        (Some(ComingLook::At(_) | ComingLook::Due | ComingLook::Never), _) => {
            return OperationError::try_again(
                "Moved",
                Message::new("The job changed in the meantime; nothing was changed. Try again."),
            );
        }
        (None, _) if now.conditions.pieces.as_ref().is_some_and(|pieces| pieces.has_begun) => {
            let text = "Its pieces are being sent or checked right now. What Waybill finds appears in: ";
            return OperationError::try_again("UnderWay", Message::new(text).action(explain));
        }
        (None, Status::Queued | Status::Running) => {
            ("NothingSent", format!("The job is {state}: nothing has been sent, so there is nothing to look for."))
        }
        (None, Status::Delivering) => {
            ("NotEnded", format!("The job is {state}: its worker checks the partner's server itself at the end."))
        }
        (
            None,
            Status::Canceled
            | Status::Rejected
            | Status::Stopped
            | Status::Failed
            | Status::Completed
            | Status::OutcomeUnknown,
        ) => (
            "NothingSent",
            format!("The job ended as {state} before anything was sent, so there is nothing to look for."),
        ),
    };
    OperationError::conflict(code, Message::new(text).see(explain))
}
