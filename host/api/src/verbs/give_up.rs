//! The verb `give up`, which abandons a delivery.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;
use waybill_operations::attention::dismiss::OneDismissal;
use waybill_operations::explain::{Reach, Record};
use waybill_operations::jobs::give_up;
use waybill_operations::rows::Selection;
use waybill_operations::text::ids;
use waybill_operations::{JobRef, Message, OperationError, Refusal, RefusalKind, jobs, rows};
use waybill_rules::access::AccessRole;
use waybill_rules::verbs::{self, Delivery, Effect, Plan, Rows, RowsDecision, Step};
use waybill_store::attention::problems;

use super::execution::{self, Execution, Fields, Performed, answer, audited, take};
use crate::authorize::require_role;
use crate::operation::{Context, Operation, Result};
use crate::requests::attention::DismissJobs;
use crate::requests::fields::{Done, Words};
use crate::requests::holds::{self, GiveUpJob, ReleasePosition, giving_up};
use crate::requests::rows::MOST_BODY_BYTES;
use crate::route::Route;

const ONLY_THESE_VALUES: &str = "This covers only the values that were in the file. A row that has changed since, or \
    changes later, is sent as a new version. `waybill row skip --keys` skips the present version.";

/// Abandon the unfinished parts of a file, set or run, and unblock later deliveries.
///
/// Giving up one file of an incomplete set gives up the set. An approver can use this to refuse a file that needs
/// approval, which puts its rows on hold and leaves the delivery owed. One request handles up to 500 pieces.
/// A write-off covers all rows that the partner lacks. If some were retried, it needs `confirm`.
/// With a selection of rows, only those are written off, and the rest of the delivery stays as it is.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GiveUp {
    /// The job's delivery key or id. An expected file that has no job is named by the id of its problem.
    pub job: String,
    /// What happens to the delivery's rows. Required if the query sends each row only once, or only when the row
    /// changes.
    pub rows: Option<RowsDecision>,
    /// Only the rows with these keys: one key after another, each with one value for each column of the `row_key`. An
    /// empty list is refused unless another field selects rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<Vec<String>>,
    /// The same as the text of a file with one key a line, or of a CSV file whose first line names the key's columns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<String>,
    /// Only the rows with these ids. A selection has at most 10,000 rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub row_ids: Option<Vec<Uuid>>,
    /// Required unless this is a dry run.
    pub reason: Option<Words>,
    /// Unblock later jobs even though this job's outcome is still unknown.
    #[serde(default)]
    pub anyway: bool,
    /// Only return the plan.
    #[serde(default)]
    pub dry_run: bool,
    /// The `plan_code` of a dry run. If the plan has changed since, the request is refused with `PlanChanged`.
    pub confirm: Option<String>,
}

impl Operation for GiveUp {
    type Answer = Done<Performed>;
    const ROUTE: Route = Route {
        other_role: Some(AccessRole::Approver),
        most_body_bytes: MOST_BODY_BYTES,
        ..Route::post("action.give_up", "/jobs/{job}/actions/give-up", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let record = match execution::delivery(context, &self.job).await {
            Err(error @ OperationError::Refused(Refusal { kind: RefusalKind::NotFound, .. })) => {
                let plan = self.of_expected_file(context).await?.ok_or(error)?;
                return Ok(self.carry_out(context, None, plan).await?.finish());
            }
            found => found?,
        };
        let selection = Selection::read(
            &context.pool,
            &record.job,
            self.keys.as_deref(),
            self.key_file.as_deref(),
            self.row_ids.as_deref(),
        )
        .await?;
        let Some(selection) = selection else {
            let record = give_up::subject(&context.pool, record, self.rows.is_none()).await?;
            let facts = Box::pin(record.facts(&context.pool, Reach::OpenPieces)).await?;
            return Box::pin(self.of_delivery(context, &record, &facts)).await;
        };
        let Some(mut execution) = Box::pin(self.write_off(context, &record, &selection)).await? else {
            let facts = Box::pin(record.facts(&context.pool, Reach::OwnFiles)).await?.first_group();
            let request = Self { rows: Some(RowsDecision::WrittenOff), ..self };
            return Box::pin(request.of_delivery(context, &record, &facts)).await;
        };
        execution.lines.extend(record.sends_changes().then(|| ONLY_THESE_VALUES.to_owned()));
        Ok(execution.finish())
    }
}

impl GiveUp {
    async fn of_delivery(self, context: &Context, record: &Record, facts: &Delivery) -> Result<Done<Performed>> {
        let is_confirmed = self.dry_run || self.confirm.is_some();
        let request = verbs::GiveUp { anyway: self.anyway, is_confirmed, ..giving_up(context, self.rows)? };
        let plan = match verbs::give_up(facts, request) {
            Ok(plan) => plan,
            Err(why) => return Err(give_up::refusal(&context.pool, why, record, facts).await),
        };
        let mut execution = match &plan.steps[..] {
            // The only step of a run is described with the warnings about its piece.
            [step] if step.subject != record.job.id => {
                let piece = jobs::record(&context.pool, JobRef { id: step.subject, ..(&record.job).into() }).await?;
                let facts = Box::pin(piece.facts(&context.pool, Reach::OwnFiles)).await?;
                self.carry_out(context, Some((&piece, &facts)), plan).await?
            }
            _ => self.carry_out(context, Some((record, facts)), plan).await?,
        };
        if execution.about.plan.has(Effect::CloseProblem) {
            execution.lines.push(give_up::unexplained(record.standing()).trim_start().to_owned());
        } else if execution.about.plan.has(Effect::WriteOff) && !self.dry_run {
            execution.lines.push(rows::await_journal(&context.pool).await?.trim_start().to_owned());
        }
        if execution.about.plan.has(Effect::WriteOff) && record.sends_changes() {
            execution.lines.push(ONLY_THESE_VALUES.to_owned());
        }
        execution.advise_run(record);
        Ok(execution.finish())
    }

    async fn of_expected_file(&self, context: &Context) -> Result<Option<Plan>> {
        let Some(subject) = ids::whole(&self.job) else { return Ok(None) };
        let own =
            waybill_operations::destinations::states(&context.pool, context.tenant, context.destinations()).await?;
        let is_known =
            problems::is_at(&context.pool, subject, &own.iter().map(|one| one.id).collect::<Vec<_>>()).await?;
        let name = "The expected file".to_owned();
        let step = Step { effect: Effect::CloseProblem, subject, name, rows: Rows::default(), closing: None };
        Ok(is_known.then(|| Plan::of(vec![step])))
    }

    /// An expected file that has no job has no `delivery`.
    async fn carry_out(
        &self,
        context: &Context,
        delivery: Option<(&Record, &Delivery)>,
        plan: Plan,
    ) -> Result<Execution> {
        let mut execution = Execution::begin(plan, self.confirm.as_deref(), self.dry_run)?;
        let (reason, dry_run) = (execution::reason(self.reason.as_ref(), self.dry_run)?, self.dry_run);
        for step in execution.steps() {
            let done = if let Some((delivery, closing)) = delivery.zip(step.closing.as_ref()) {
                let request =
                    GiveUpJob { job: step.subject.to_string(), rows: self.rows, reason: reason.clone(), dry_run };
                let by = request.by(context);
                let writing = give_up::take(&context.pool, delivery, (&step, closing), by.as_ref());
                let writing = Box::pin(async { writing.await.map(holds::done) });
                audited(context, &request, writing).await
            } else {
                Self::leave_as_it_is(context, &step, reason.clone(), dry_run).await
            };
            let sentence = execution.note(&step, done)?;
            if step.effect == Effect::LetOthersPass {
                execution.lines.push(sentence);
            } else if execution.has_one_step() && !sentence.is_empty() {
                // The step's sentence repeats the plan's first line and adds warnings, so it replaces that line.
                execution.lines.splice(..1, [sentence]);
                execution.has_heading = true;
            }
        }
        Ok(execution)
    }

    /// Closes a problem or unblocks later jobs, which changes neither the job nor its rows.
    async fn leave_as_it_is(context: &Context, step: &Step, reason: Words, dry_run: bool) -> Result<Done<Fields>> {
        let job = step.subject.to_string();
        require_role(&DismissJobs::ROUTE, &context.caller, Some(context.tenant))?;
        if dry_run {
            return answer("DryRun", "", json!({ "job": job }));
        } else if step.effect == Effect::LetOthersPass {
            return take(context, ReleasePosition { job, reason }).await;
        }
        let mut done = take(context, DismissJobs { jobs: vec![job], destination: None, reason, dry_run }).await?;
        let [one]: [OneDismissal; 1] = serde_json::from_value(done.about.remove("answers").unwrap_or_default())?;
        if one.is_done() {
            return answer(&one.outcome, &one.sentence, json!({ "job": one.job }));
        }
        let kind = if one.outcome == "NotFound" { RefusalKind::NotFound } else { RefusalKind::Conflict };
        Err(OperationError::Refused(Refusal {
            kind,
            code: one.outcome,
            message: Message::new(one.sentence),
            details: Fields::new(),
        }))
    }
}
