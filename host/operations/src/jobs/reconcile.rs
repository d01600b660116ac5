//! Lets a named person settle an unknown outcome, once per attempt.

use std::time::Duration;

use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, Status};
use waybill_rules::verbs::Obstacle;
use waybill_store::{self as store, JobSnapshot, Pool, ReconciliationByHand, Write};

use super::decision::PendingDecision;
use super::read::{not_found, record};
use crate::actions::action::{Action, Outcome};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::verbs::refusal::decided;
use crate::{explain, verbs};

/// This long after the decision, a host checks whether an acknowledgment contradicts it, and removes temporary files.
const LOOK_AFTER: Duration = Duration::from_mins(1);

pub async fn reconcile(pool: &Pool, pending: &PendingDecision, outcome: Outcome) -> Result<(), OperationError> {
    let (job, attempt) = (&pending.record.job, pending.attempt);
    if pending.record.awaits_recovery() && outcome == Outcome::Completed {
        return super::held::close(pool, pending).await;
    }
    let events = store::events_of(pool, job.id).await?;
    let one_look = explain::needs_cleanup(job, &events).then_some(Duration::ZERO);
    let by_hand = ReconciliationByHand {
        tenant: job.tenant,
        job: job.id,
        attempt,
        delivered: outcome == Outcome::Completed,
        decision: pending.decision.clone(),
        look_after: LOOK_AFTER,
        acknowledgment_within: explain::acknowledgment_period(pool, job, &events).await?.or(one_look),
    };
    match store::reconcile_by_hand(pool, by_hand).await {
        Ok(Write::Written(())) => Ok(()),
        Ok(Write::Absent) => Err(not_found(job.into())),
        Ok(Write::Refused(found)) => Err(Box::pin(refusal(pool, pending, outcome, &found)).await?),
        Err(error) => Err(OperationError::of_write(error, Action::Explain(job.into()))),
    }
}

/// The consequence of the decision, in words that follow "This step".
pub const fn reconciliation_consequence(job: &Job, outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Completed if job.delivery_authorized_at.is_none() => {
            "records, in your name, that the partner has this job's file. It works only for a job that is blocked by \
             recovery mode. \
             The job ends as delivered. This is final, and cannot be corrected."
        }
        Outcome::Completed => {
            "records, in your name, that the partner has this attempt's file. The job ends as delivered and cannot \
             be retried. A mistake can be corrected only once."
        }
        Outcome::NotDelivered => {
            "records, in your name, that the partner does not have the file, or refused it, and that this attempt \
             can no longer deliver it. The job ends as failed and can be retried: if you are wrong, \
             the partner may get the file twice. A mistake can be corrected only once."
        }
    }
}

/// Words the database's refusal, with what is recorded by now.
async fn refusal(
    pool: &Pool,
    pending: &PendingDecision,
    outcome: Outcome,
    found: &JobSnapshot,
) -> Result<OperationError, OperationError> {
    let (job, attempt, status) = ((&pending.record.job).into(), pending.attempt, found.status);
    let now = record(pool, job).await?;
    let see = |text: String| Message::new(text).see(Action::Explain(job));
    let conflict = |code, text| Ok(OperationError::conflict(code, see(text)));
    let why = match status {
        _ if found.attempt != Some(attempt) => {
            let current = found.attempt.map_or_else(|| "none".to_owned(), |attempt| attempt.to_string());
            let text = format!("The job's current attempt is {current}, not {attempt}; nothing was changed.");
            return conflict("AnotherAttempt", text);
        }
        _ if let Some(settled) = now.event_of_attempt(EventKind::Reconciled) => {
            let text = format!(
                "This attempt's outcome was already settled {}; nothing was changed. The job is now {status}. If that \
                 is wrong, correct the recorded outcome.",
                decided(settled)
            );
            return conflict("AlreadyReconciled", text);
        }
        Status::OutcomeUnknown if !found.publish_intended && outcome == Outcome::Completed => Obstacle::NeverPublished,
        Status::OutcomeUnknown => {
            let text = "The job changed in the meantime; nothing was changed.".to_owned();
            return Ok(OperationError::try_again("Moved", see(text)));
        }
        Status::Completed | Status::Failed => {
            let text = format!(
                "The job is already {status}; nothing was changed. If that is wrong, correct the recorded outcome."
            );
            return conflict("NotUnknown", text);
        }
        Status::Queued | Status::Running | Status::Delivering => Obstacle::NotEnded,
        Status::Canceled | Status::Rejected | Status::Stopped => Obstacle::NothingSent,
    };
    Ok(verbs::refusal(pool, why, &now).await)
}
