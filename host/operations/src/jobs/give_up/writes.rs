//! Carries out a step of a give-up. It can be repeated, also after it was interrupted.
//!
//! The plan has decided what to write. The only refusals here report that the delivery has changed since.

use std::time::Duration;

use waybill_rules::ids::TenantId;
use waybill_rules::job::status::Status;
use waybill_rules::verbs::{Closing, Refusal, RowsDecision};
use waybill_store::attention::problems::{self, DismissalOutcome, FileState};
use waybill_store::order::{self, ReleasedSerial};
use waybill_store::rows::decisions;
use waybill_store::{self as store, Pool, kept_files};

use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::error::{OperationError, RefusalKind};
use crate::explain::DeliveryState;
use crate::jobs::cancel::{CancelRequest, cancel};
use crate::jobs::read::{find, record};

/// How long it waits for a running job to stop, or for the rest of a set to end.
const END_WITHIN: Duration = Duration::from_secs(15);
const WAS_SENT: &str = "It is too late to give up: the file was sent, or may have been. Its rows are unchanged.";

/// Returns what has become of the job's serial number, if later jobs were unblocked.
pub(super) async fn carry_out(
    pool: &Pool,
    job: JobRef,
    closing: &Closing,
    request: &CancelRequest,
) -> Result<Option<ReleasedSerial>, OperationError> {
    let person = (request.by.as_str(), request.reason.as_deref().unwrap_or_default());
    let ends = closing.is_refusal || closing.ends_delivery;
    if ends {
        // No build may take the rows between the end of the delivery and the decision about them.
        decisions::hold_rows_of(pool, job.id, closing.decision.is_some_and(|one| one != RowsDecision::Owed)).await?;
        let ended = if closing.is_refusal {
            refuse_file(pool, job, person).await
        } else {
            Box::pin(end(pool, job, closing.was_delivered, request)).await
        };
        if matches!(&ended, Err(OperationError::Refused(refusal)) if refusal.kind == RefusalKind::Conflict) {
            decisions::hold_rows_of(pool, job.id, false).await?;
        }
        ended?;
    }
    decide_unsent_rows(pool, job, closing, person).await?;
    if ends {
        decisions::hold_rows_of(pool, job.id, false).await?;
    }
    let set = store::job_conditions(pool, job.id).await?.set;
    let whole = JobRef { id: set.and_then(|set| set.files.last().map(|file| file.job)).unwrap_or(job.id), ..job };
    let released = if closing.ends_delivery { order::release_position(pool, whole.id, person.0).await? } else { None };
    if !closing.refused_files.is_empty() {
        Box::pin(write_off_refusals(pool, whole, closing, person)).await?;
    }
    Ok(released)
}

async fn refuse_file(pool: &Pool, job: JobRef, (by, reason): (&str, &str)) -> Result<(), OperationError> {
    let refused = kept_files::refuse(pool, job.id, by, reason).await;
    if refused.map_err(|error| OperationError::of_write(error, Action::Explain(job)))? {
        return Ok(());
    }
    Err(too_late(job, "Nothing was changed, because the file is no longer waiting for approval."))
}

async fn decide_unsent_rows(
    pool: &Pool,
    job: JobRef,
    closing: &Closing,
    (by, reason): (&str, &str),
) -> Result<(), OperationError> {
    let Some(decision) = closing.decision.filter(|_| closing.covers_unsent_rows) else { return Ok(()) };
    // These rows stay on hold until all are marked to be sent again, so that no build takes only some of them.
    while decision == RowsDecision::AllOwed && decisions::send_unconfirmed_again(pool, job.id, by, reason).await? {}
    while decisions::decide_rows_of(pool, job.id, decision, closing.only_stuck_rows, by, reason).await? {}
    while closing.withdraws_rows && decisions::withdraw_missing_rows(pool, job.id).await? {}
    Ok(())
}

/// Refused rows count as sent, so closing their problem writes them off. `whole` is the job of the whole delivery.
async fn write_off_refusals(
    pool: &Pool,
    whole: JobRef,
    closing: &Closing,
    (by, reason): (&str, &str),
) -> Result<(), OperationError> {
    let state = record(pool, whole).await?.state_with_rows();
    if !closing.finds_refusals_in(state) {
        let text = "The refused rows were not written off, because the delivery's problem is not about them now. Its \
             other rows in the plan were. Look at the delivery, and repeat this if the refusals are still open.";
        return Err(OperationError::try_again("Busy", Message::new(text).see(Action::Explain(whole))));
    }
    for (file, refusal) in &closing.refused_files {
        decisions::note_refusals_written_off(pool, *file, *refusal == Refusal::WholeFile, by, reason).await?;
    }
    // The refusal of a whole file hides the failure of its set and the refusals of single rows. Each of those problems
    // opens only when the one before it is closed.
    let has_single_rows = closing.refused_files.iter().any(|(_, refusal)| *refusal == Refusal::SomeRows);
    let hidden = usize::from(closing.ends_delivery) + usize::from(has_single_rows);
    for _ in 0..=if state == Some(FileState::Contradicted) { hidden } else { 0 } {
        let done = problems::dismiss(pool, TenantId(whole.tenant), whole.id, by, reason).await?;
        if let (DismissalOutcome::AnotherJob, Some(other)) = (done.outcome, done.found_job) {
            problems::dismiss(pool, TenantId(whole.tenant), other, by, reason).await?;
        }
    }
    Ok(())
}

fn too_late(job: JobRef, text: &str) -> OperationError {
    OperationError::conflict("TooLate", Message::new(text).see(Action::Explain(job)))
}

/// Stops the delivery, waits until it has ended, and closes its problem.
async fn end(pool: &Pool, job: JobRef, was_delivered: bool, request: &CancelRequest) -> Result<(), OperationError> {
    let dismiss = async |id| {
        problems::dismiss(pool, TenantId(job.tenant), id, &request.by, request.reason.as_deref().unwrap_or_default())
            .await
    };
    let status = find(pool, job).await?.status;
    if status == Status::Completed && !was_delivered {
        return Err(too_late(job, WAS_SENT));
    }
    // Dismiss before canceling. Otherwise a file that was sent and failed would be shown as "canceled".
    if status.is_terminal() {
        dismiss(job.id).await?;
    }
    if status == Status::Completed {
        return Ok(());
    }
    match cancel(pool, job, request).await {
        Err(OperationError::Refused(refusal)) if refusal.kind == RefusalKind::Conflict => {}
        other => drop(other?),
    }
    let until = tokio::time::Instant::now() + END_WITHIN;
    loop {
        let now = record(pool, job).await?;
        // The files of a set end in any order, and the rows of a file that is still queued cannot be decided.
        let set = store::job_conditions(pool, job.id).await?.set;
        let is_set_open = set.as_ref().is_some_and(|set| set.files.iter().any(|file| !file.status.is_terminal()));
        match now.recorded_state() {
            DeliveryState::Partial | DeliveryState::NotDelivered if !is_set_open => break,
            DeliveryState::Delivered | DeliveryState::Unknown | DeliveryState::Found => {
                return Err(too_late(job, WAS_SENT));
            }
            _ if set.is_some_and(|set| set.continues()) => {
                let text = "It is too late to give up: the partner has part of this set, so the other files follow. \
                     The rows are unchanged. You can give the set up if a file fails, or if you retire the partner.";
                return Err(too_late(job, text));
            }
            _ if tokio::time::Instant::now() > until => {
                let text = "The delivery was asked to stop, and has not ended yet. Repeat this in a moment.";
                return Err(OperationError::try_again("Busy", Message::new(text)));
            }
            _ => tokio::time::sleep(Duration::from_millis(250)).await,
        }
    }
    if let Some(other) = dismiss(job.id).await?.found_job.filter(|other| *other != job.id) {
        // Rows that were refused in a delivered file of the set need a decision of their own.
        let shown = record(pool, JobRef { id: other, ..job }).await?;
        if !(shown.job.status == Status::Completed && shown.withholds_rows()) {
            dismiss(other).await?;
        }
    }
    Ok(())
}
