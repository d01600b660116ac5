//! The verb `settle`, which records whether a file has arrived.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::explain::{DeliveryState, Reach, Record};
use waybill_operations::verbs::wording;
use waybill_operations::{JobRef, OperationError, Outcome, jobs};
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Role;
use waybill_rules::verbs;

use super::execution::{self, Execution, Performed, audited};
use crate::operation::{Context, Operation, Result};
use crate::requests::decisions::{self, CorrectJob, ReconcileJob};
use crate::requests::fields::{Done, job_tag};
use crate::route::Route;

/// Record whether a file has arrived. No file is sent or removed.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settle {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    pub outcome: Outcome,
    /// The attempt that you decide about; the current one by default.
    pub attempt: Option<Uuid>,
    /// Required unless this is a dry run, and so is `evidence`.
    pub reason: Option<String>,
    /// Where the evidence is: a ticket, an email, a log.
    pub evidence: Option<String>,
    /// Overturn an outcome that is already recorded. This is possible only once. A file that the partner has refused
    /// can be settled as not delivered without it.
    #[serde(default)]
    pub anyway: bool,
    /// For a delivered job that turns out to have failed: `NotDelivered` (the default), `FinalNameOccupied` or `OriginalDelivered`.
    pub failure_reason: Option<String>,
    /// Only return the plan.
    #[serde(default)]
    pub dry_run: bool,
    /// The `plan_code` of a dry run. If the plan has changed since, the request is refused with `PlanChanged`.
    pub confirm: Option<String>,
}

impl Operation for Settle {
    type Answer = Done<Performed>;
    const ROUTE: Route = Route {
        login: Role::Corrector,
        ..Route::post("action.settle", "/jobs/{job}/actions/settle", AccessRole::Reconciler)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let record = self.meant(context).await?;
        let mut facts = Box::pin(record.facts(&context.pool, Reach::Advice)).await?;
        if !record.held {
            facts.named.contents = record.own_contents();
        }
        let Self { outcome, attempt, anyway, failure_reason, dry_run, .. } = self.clone();
        // After a restore, a recorded failure is not final: a retry that delivered the file may have been lost.
        let anyway = anyway || record.key_in_doubt();
        let plan_with = |anyway| verbs::settle(&facts, outcome == Outcome::Completed, anyway, attempt);
        let plan = plan_with(anyway || dry_run);
        let mut execution =
            Execution::begin(execution::planned(context, &record, plan).await?, self.confirm.as_deref(), dry_run)?;
        let [reason, evidence] = [self.reason, self.evidence]
            .map(|words| words.or(dry_run.then(|| "a dry run".to_owned())).unwrap_or_default());
        let words =
            jobs::DecisionRequest { attempt, by: context.by(), reason: reason.clone(), evidence: evidence.clone() };
        let pending = jobs::PendingDecision::new(record, &words)?;
        let (record, job) = (&pending.record, pending.record.job.id.to_string());
        let done = if facts.named.recorded_outcome.is_some() {
            let if_match = job_tag(0, record.job.status.as_str());
            let request = CorrectJob { job, if_match, to: outcome, failure_reason, attempt, reason, evidence, dry_run };
            let writing = Box::pin(decisions::correct(context, &pending, request.corrected()?, dry_run));
            audited(context, &request, writing).await
        } else if failure_reason.is_some() {
            Err(OperationError::invalid("a failure code is only for a job that is recorded as delivered"))
        } else {
            let writing = Box::pin(decisions::reconcile(context, &pending, outcome, dry_run));
            audited(context, &ReconcileJob { job, outcome, attempt, reason, evidence, dry_run }, writing).await
        };
        if plan_with(anyway).is_err() {
            execution.lines.push(format!(
                "{} To overturn it, add `--anyway`.",
                wording::obstacle(verbs::Obstacle::OppositeRecorded)
            ));
        }
        let owed = &execution.about.plan.sent;
        let how = if record.keeps_rows_after_failure() && record.after_loss().is_some() {
            "They are left out of other files until you give this one up"
        } else if record.keeps_rows_after_failure() {
            "They are left out of other files until you retry this one or give it up"
        } else {
            "A retry or a later file can include them"
        };
        let owed = (!owed.is_empty()).then(|| {
            format!(
                "The partner is owed {} again, except any that a later file has delivered. {how}.",
                wording::rows(owed)
            )
        });
        execution.lines.extend(owed);
        execution.lines.extend(record.file_on_server().filter(|_| outcome == Outcome::NotDelivered));
        if let Some(step) = execution.steps().first() {
            let sentence = execution.note(step, done)?;
            execution.lines.splice(0..0, (!dry_run).then_some(sentence));
        }
        Ok(execution.finish())
    }
}

impl Settle {
    /// Resolves the job. A key means its job with an unknown outcome, even if a later job has ended. Otherwise the key
    /// must be unambiguous.
    async fn meant(&self, context: &Context) -> Result<Record> {
        let named = jobs::named(&context.pool, context.tenant, context.destinations(), &self.job).await?;
        let record = jobs::record(&context.pool, named.to_read).await?;
        let delivery = record.delivery();
        if record.recorded_state() == DeliveryState::Unknown
            && delivery.job != record.job.id
            && record.job.delivery_key == self.job
        {
            return jobs::record(&context.pool, JobRef { id: delivery.job, ..named.to_read }).await;
        }
        named.doubt.map_or(Ok(record), Err)
    }
}
