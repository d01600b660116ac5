//! Requests by which a named person settles an unknown outcome, or corrects a recorded one.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::explain::{Line, arrived_twice};
use waybill_operations::text::words;
use waybill_operations::{Message, OperationError, Outcome, jobs};
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::{FailureReason, Role, Status};
use waybill_store::CorrectedOutcome;
use waybill_store::rows::of_job::{self, RowsOfJob};

use super::fields::{Done, read_job_tag};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// Settle an unknown outcome, or record a job in recovery mode as delivered.
///
/// A mistake can be corrected only once, and not at all if the job had not begun to deliver.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReconcileJob {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    pub outcome: Outcome,
    /// The attempt that you decide about; the current one by default.
    pub attempt: Option<Uuid>,
    pub reason: String,
    /// Where the evidence is: a ticket, an email, a log.
    pub evidence: String,
    /// Only show what is recorded, and what the step means.
    #[serde(default)]
    pub dry_run: bool,
}

impl Operation for ReconcileJob {
    type Answer = Done<Decision>;
    const ROUTE: Route = Route {
        login: Role::Corrector,
        ..Route::post("job.reconcile", "/jobs/{job}/reconciliations", AccessRole::Reconciler)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let request = jobs::DecisionRequest {
            attempt: self.attempt,
            by: context.by(),
            reason: self.reason,
            evidence: self.evidence,
        };
        let job = context.job(&self.job).await?;
        let pending = Box::pin(jobs::prepare_decision(&context.pool, job, self.outcome, &request)).await?;
        reconcile(context, &pending, self.outcome, self.dry_run).await
    }
}

pub(crate) async fn reconcile(
    context: &Context,
    pending: &jobs::PendingDecision,
    outcome: Outcome,
    dry_run: bool,
) -> Result<Done<Decision>> {
    let means = jobs::reconciliation_consequence(&pending.record.job, outcome).to_owned();
    let decision = Decision::of(context, pending, means).await?;
    if dry_run {
        return Ok(decision.shown());
    }
    jobs::reconcile(&context.pool, pending, outcome).await?;
    let failure = (outcome == Outcome::NotDelivered).then_some(FailureReason::NotDelivered);
    Ok(decision.recorded("Reconciled", failure, &[]))
}

/// Correct a recorded outcome, once. No file is moved.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CorrectJob {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    /// The job's `ETag`, which has the outcome that is recorded.
    pub if_match: String,
    pub to: Outcome,
    /// With `not_delivered`: `NotDelivered` (the default), `FinalNameOccupied` or `OriginalDelivered`.
    pub failure_reason: Option<String>,
    /// The attempt that you decide about; the current one by default.
    pub attempt: Option<Uuid>,
    pub reason: String,
    /// Where the evidence is: a ticket, an email, a log.
    pub evidence: String,
    /// Only show what is recorded, and what the step means.
    #[serde(default)]
    pub dry_run: bool,
}

impl Operation for CorrectJob {
    type Answer = Done<Decision>;
    const ROUTE: Route = Route {
        login: Role::Corrector,
        ..Route::post("job.correct", "/jobs/{job}/corrections", AccessRole::Reconciler)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let corrected = self.corrected()?;
        let request = jobs::DecisionRequest {
            attempt: self.attempt,
            by: context.by(),
            reason: self.reason,
            evidence: self.evidence,
        };
        let job = context.job(&self.job).await?;
        let pending = Box::pin(jobs::prepare_decision(&context.pool, job, self.to, &request)).await?;
        correct(context, &pending, corrected, self.dry_run).await
    }
}

impl CorrectJob {
    /// The outcome that the request's fields ask for.
    pub(crate) fn corrected(&self) -> Result<CorrectedOutcome> {
        let code = self.failure_reason.as_deref().map(failure_code).transpose().map_err(OperationError::invalid)?;
        let conflict = |code, text| Err(OperationError::conflict(code, Message::new(text)));
        match (read_job_tag(&self.if_match)?.1, self.to, code) {
            (Status::Failed, Outcome::Completed, None) => Ok(CorrectedOutcome::ToCompleted),
            (Status::Completed, Outcome::NotDelivered, code) => {
                Ok(CorrectedOutcome::ToFailed(code.unwrap_or(FailureReason::NotDelivered)))
            }
            (Status::Failed, Outcome::Completed, Some(_)) => {
                conflict("CodeWithoutFailure", "A completed job has no failure code; omit it.")
            }
            _ => conflict(
                "NothingToCorrect",
                "A correction turns Completed into Failed, or Failed into Completed; nothing was changed.",
            ),
        }
    }
}

pub(crate) async fn correct(
    context: &Context,
    pending: &jobs::PendingDecision,
    corrected: CorrectedOutcome,
    dry_run: bool,
) -> Result<Done<Decision>> {
    let mut decision = Decision::of(context, pending, jobs::correction_consequence(&pending.record, corrected)).await?;
    if dry_run {
        return Ok(decision.shown());
    }
    jobs::correct(&context.pool, pending, corrected).await?;
    if let CorrectedOutcome::ToFailed(failure) = corrected {
        return Ok(decision.recorded("Corrected", Some(failure), &[]));
    }
    // The correction is written, so a failure to read must not look like a refusal.
    let twice = if let Ok(rows) = of_job::read(&context.pool, decision.job).await {
        let twice = arrived_twice(&rows);
        decision.keyed_rows = Some(rows).filter(|rows| !rows.queries.is_empty());
        twice
    } else {
        vec!["Waybill could not check whether rows arrived twice; see the job's explanation.".to_owned()]
    };
    Ok(decision.recorded("Corrected", None, &twice))
}

/// Parses a failure code, and accepts only those that an authorized attempt can have.
pub fn failure_code(text: &str) -> std::result::Result<FailureReason, &'static str> {
    match FailureReason::ALL.iter().copied().find(|code| words::same_word(code.as_str(), text)) {
        Some(
            code @ (FailureReason::NotDelivered | FailureReason::FinalNameOccupied | FailureReason::OriginalDelivered),
        ) => Ok(code),
        Some(FailureReason::BuildFailed | FailureReason::AttemptsExhausted) => {
            Err("that code is only for attempts that were never authorized to deliver")
        }
        None => Err("the codes are NotDelivered, FinalNameOccupied and OriginalDelivered"),
    }
}

/// What was recorded before the decision, and what the decision means.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Decision {
    pub job: Uuid,
    pub attempt: Uuid,
    pub was: String,
    pub stood: String,
    pub told: Vec<Line>,
    /// The effect of the decision, as text that follows the words "This step".
    pub means: String,
    /// After a correction to Completed: the rows of the file, if its query has a `row_key`, and which of them arrived twice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyed_rows: Option<RowsOfJob>,
}

impl Decision {
    async fn of(context: &Context, pending: &jobs::PendingDecision, means: String) -> Result<Self> {
        let record = &pending.record;
        let was = words::state(record.job.status, record.job.failure_reason);
        Ok(Self {
            job: record.job.id,
            attempt: pending.attempt,
            was,
            stood: record.status(),
            told: record.timeline(&context.pool).await?,
            means,
            keyed_rows: None,
        })
    }

    fn shown(self) -> Done<Self> {
        Done::new("DryRun", "Nothing was changed. Repeat without the dry run to record it.", self)
    }

    fn recorded(self, outcome: &str, failure: Option<FailureReason>, remarks: &[String]) -> Done<Self> {
        let state = if failure.is_some() { "not delivered" } else { "delivered" };
        let sentence = format!("The job is now recorded as {state}, in your name.");
        Done::new(outcome, remarks.iter().fold(sentence, |text, remark| text + " " + remark), self)
    }
}
