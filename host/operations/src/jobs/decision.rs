//! What settling and correcting an outcome share: a named person decides, and can first see what is recorded about the
//! job.

use uuid::Uuid;
use waybill_rules::verbs;
use waybill_store::{OutcomeDecision, Pool};

use super::read::record;
use crate::actions::action::{JobRef, Outcome};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::explain;
use crate::explain::Reach;
use crate::text::words;
use crate::verbs::refusal;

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
    /// Validates the person's input for a job whose outcome the planner lets them record. Nothing is written.
    pub fn new(record: explain::Record, request: &DecisionRequest) -> Result<Self, OperationError> {
        let decision = OutcomeDecision::new(&request.by, &request.reason, &request.evidence).map_err(|missing| {
            OperationError::conflict("WordsMissing", Message::new(words::sentence(&missing.to_string())))
        })?;
        // A restore may have erased the attempt that delivered a job in recovery mode. The nil id represents that attempt.
        let attempt = request.attempt.or(record.job.attempt).unwrap_or_default();
        Ok(Self { record, attempt, decision })
    }
}

/// Reads what is recorded about the job, and asks the planner whether this outcome can be recorded.
pub async fn prepare_decision(
    pool: &Pool,
    job: JobRef,
    outcome: Outcome,
    request: &DecisionRequest,
) -> Result<PendingDecision, OperationError> {
    let record = record(pool, job).await?;
    let facts = Box::pin(record.facts(pool, Reach::Advice)).await?;
    match verbs::obstacle_to_settling(&facts, outcome == Outcome::Completed, request.attempt.is_some()) {
        Some(why) => Err(refusal(pool, why, &record).await),
        None => PendingDecision::new(record, request),
    }
}
