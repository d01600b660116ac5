//! Lets a named person settle an unknown outcome, once per attempt.

use std::time::Duration;

use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, Status};
use waybill_store::{self as store, JobSnapshot, Pool, ReconciliationByHand, Write};

use super::decision::{PendingDecision, decided_before};
use super::read::not_found;
use crate::action::{Action, Outcome};
use crate::error::OperationError;
use crate::explain;
use crate::message::Message;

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
        Ok(Write::Refused(found)) => {
            let settled = decided_before(pool, JobId(job.id), AttemptId(attempt), EventKind::Reconciled).await?;
            Err(refusal(pending, outcome, &found, settled))
        }
        Err(error) => Err(OperationError::of_write(error, Action::Explain(job.into()))),
    }
}

/// The consequence of the decision, in words that follow "This step".
pub const fn reconciliation_consequence(job: &Job, outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Completed if job.delivery_authorized_at.is_none() => {
            "records, in your name, that the partner has this job's file. It works only for a job that is blocked by \
             recovery mode. \
             The job ends as Completed. This is final, and cannot be corrected."
        }
        Outcome::Completed => {
            "records, in your name, that the partner has this attempt's file. The job ends as Completed and cannot \
             be retried. A mistake can be corrected only once."
        }
        Outcome::NotDelivered => {
            "records, in your name, that the partner does not have the file, or refused it, and that this attempt \
             can no longer deliver it. The job ends as Failed/NotDelivered and can be retried: if you are wrong, \
             the partner may get the file twice. A mistake can be corrected only once."
        }
    }
}

fn refusal(
    pending: &PendingDecision,
    outcome: Outcome,
    found: &JobSnapshot,
    settled: Option<String>,
) -> OperationError {
    let see = |text: String| Message::new(text).see(Action::Explain((&pending.record.job).into()));
    let (attempt, status) = (pending.attempt, found.status);
    if let Some(by) = settled {
        let text = format!(
            "This attempt's outcome was already settled {by}; nothing was changed. The job is now {status}. If \
             that is wrong, correct the recorded outcome."
        );
        return OperationError::conflict("AlreadyReconciled", see(text));
    }
    if found.attempt != Some(attempt) {
        let current = found.attempt.map_or_else(|| "none".to_owned(), |attempt| attempt.to_string());
        let text = format!("The job's current attempt is {current}, not {attempt}; nothing was changed.");
        return OperationError::conflict("AnotherAttempt", see(text));
    }
    let (code, text) = match status {
        Status::OutcomeUnknown if !found.publish_intended && outcome == Outcome::Completed => {
            let text = "This attempt was never authorized to publish, so a file at the partner cannot be from it; nothing \
                 was changed. It can only be settled as not delivered.";
            ("NeverPublished", text.to_owned())
        }
        Status::OutcomeUnknown => {
            return OperationError::try_again(
                "Moved",
                see("The job changed in the meantime; nothing was changed.".to_owned()),
            );
        }
        Status::Queued | Status::Running | Status::Delivering => (
            "NotEnded",
            format!("The job is {status} and has not ended yet; nothing was changed. Its outcome will be recorded."),
        ),
        Status::Completed | Status::Failed => (
            "NotUnknown",
            format!(
                "The job is already {status}; nothing was changed. If that is wrong, correct the recorded outcome."
            ),
        ),
        Status::Canceled | Status::Rejected | Status::Stopped => (
            "NothingSent",
            format!("The job ended as {status} before anything was sent, so there is no outcome to settle."),
        ),
    };
    OperationError::conflict(code, see(text))
}
