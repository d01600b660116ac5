//! What settling and correcting an outcome share: a named person decides, and can first see what is recorded about the
//! job.

use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::status::EventKind;
use waybill_store::{self as store, OutcomeDecision, Pool, StoreError};

use super::read::record;
use crate::action::{JobRef, Outcome};
use crate::error::OperationError;
use crate::explain::partly_accepted;
use crate::message::Message;
use crate::{explain, words};

#[derive(Debug)]
pub struct DecisionRequest {
    /// The job's current attempt if absent.
    pub attempt: Option<Uuid>,
    pub by: String,
    pub reason: String,
    pub evidence: String,
}

/// A decision that is complete but not yet written, with what is recorded about its job.
#[derive(Debug)]
pub struct PendingDecision {
    pub record: explain::Record,
    pub attempt: Uuid,
    pub(super) decision: OutcomeDecision,
}

impl PendingDecision {
    /// Refuses to record a file as not delivered of which the partner has accepted a part.
    pub fn require_possible(&self, outcome: Outcome) -> Result<(), OperationError> {
        let explain::Record { job, family, .. } = &self.record;
        match partly_accepted::job_in(family) {
            Some(answered) if answered.id == job.id && outcome == Outcome::NotDelivered => {
                Err(partly_accepted::refusal(job, family))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Reads what is recorded about the job, and validates the person's input. Nothing is written.
pub async fn prepare_decision(
    pool: &Pool,
    job: JobRef,
    request: &DecisionRequest,
) -> Result<PendingDecision, OperationError> {
    let record = record(pool, job).await?;
    record.refuse_run()?;
    super::read::require_history(pool, &record.job).await?;
    let decision = OutcomeDecision::new(&request.by, &request.reason, &request.evidence).map_err(|missing| {
        OperationError::conflict("WordsMissing", Message::new(words::sentence(&missing.to_string())))
    })?;
    // A restore may have erased the attempt that delivered a job in recovery mode. The nil id represents that attempt.
    let Some(attempt) = request.attempt.or(record.job.attempt).or(record.held.then(Uuid::nil)) else {
        let state = words::state(record.job.status, record.job.failure_reason);
        let text = format!("The job is {state} and has never started, so there is no outcome to settle.");
        return Err(OperationError::conflict("NoAttempt", Message::new(text)));
    };
    Ok(PendingDecision { record, attempt, decision })
}

/// Who recorded an earlier event of this kind for the attempt, and when.
pub(super) async fn decided_before(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    kind: EventKind,
) -> Result<Option<String>, StoreError> {
    let events = store::events_of(pool, job).await?;
    Ok(events.into_iter().find(|event| event.kind == kind && event.attempt == attempt).map(|event| {
        format!("by {} at {}", event.observed_by.as_deref().unwrap_or("someone"), words::at(event.recorded_at))
    }))
}
