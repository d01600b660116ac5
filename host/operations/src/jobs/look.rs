//! Has a host check the partner's server now. This only makes the next look due; a running host makes it.

use std::collections::HashSet;
use std::time::Duration;

use uuid::Uuid;
use waybill_rules::job::status::Status;
use waybill_store::{self as store, ComingLook, Pool, StoreError};

use super::read::record;
use crate::action::{Action, JobRef};
use crate::error::OperationError;
use crate::message::Message;
use crate::{explain, words};

/// How often it is asked whether the check is over.
const EVERY: Duration = Duration::from_millis(500);

/// Makes a look due, and answers with the record as it was before.
pub async fn request_look(pool: &Pool, job: JobRef, by: &str) -> Result<explain::Record, OperationError> {
    let before = record(pool, job).await?;
    if before.held {
        return Err(OperationError::conflict(
            "HistoryUnknown",
            Message::new(before.status()).see(Action::Explain(job)),
        ));
    }
    if before.later_looks().is_some() && store::halted_destinations(pool).await?.contains(&before.job.destination) {
        let text = "Its destination is disabled or needs attention, so no host contacts that server.";
        return Err(OperationError::conflict(
            "DestinationHalted",
            Message::new(text).see(Action::ListDestinations { tenant: job.tenant }),
        ));
    }
    // A job without an attempt has no look.
    match store::request_look(pool, job.tenant, job.id, before.job.attempt.unwrap_or_default(), by).await {
        Ok(true) => Ok(before),
        Ok(false) => Err(refusal(&record(pool, job).await?)),
        Err(error) => Err(OperationError::of_write(error, Action::Explain(job))),
    }
}

/// Waits for the look that was requested. Answers with the record after it, and with the lines that are new.
pub async fn look_result(
    pool: &Pool,
    before: &explain::Record,
    within: Duration,
) -> Result<(explain::Record, Vec<explain::Line>), OperationError> {
    let job = JobRef::from(&before.job);
    let waited = tokio::time::timeout(within, over(pool, job.id, before.job.attempt.unwrap_or_default())).await;
    waited.map_err(|_| {
        let text = format!("No host has finished the check within {} s. It stays due until a running host that serves the destination makes it. What it finds appears in: ", within.as_secs());
        OperationError::try_again("StillDue", Message::new(text).action(Action::Explain(job)))
    })??;
    let after = record(pool, job).await?;
    let known: HashSet<String> = before.timeline().into_iter().map(|line| line.key).collect();
    let new = after.timeline().into_iter().filter(|line| !known.contains(&line.key)).collect();
    Ok((after, new))
}

/// Why no look was made due, by what the job is now.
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
                Message::new("The job changed in the meantime; nothing was written. Try again."),
            );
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

/// Returns once the look that was due is over.
async fn over(pool: &Pool, job: Uuid, attempt: Uuid) -> Result<(), StoreError> {
    loop {
        match store::find_look(pool, job, attempt).await?.next {
            ComingLook::At(_) | ComingLook::Never => return Ok(()),
            ComingLook::Due | ComingLook::UnderWay => tokio::time::sleep(EVERY).await,
        }
    }
}
