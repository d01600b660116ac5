//! What all verbs share: the code of a plan, the audit of its steps, and the form of the answer.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;
use waybill_operations::actions::command_line;
use waybill_operations::explain::{DeliveryState, Record};
use waybill_operations::text::words;
use waybill_operations::verbs::{refusal, wording};
use waybill_operations::{Action, JobRef, Message, OperationError, jobs};
use waybill_rules::verbs::{Obstacle, Plan, Step};
use waybill_store::audit;

use crate::audit_entry::{Entry, outcome_of};
use crate::operation::{Context, Operation, Result};
use crate::requests::fields::{Done, Words};

pub(super) type Fields = Map<String, Value>;

/// A plan and its result. The other fields come from the result of its last step.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Performed {
    pub plan: Plan,
    /// Send this as `confirm`, and the request is refused if its plan is no longer this one.
    pub plan_code: String,
    pub created_jobs: Vec<Uuid>,
    #[serde(flatten)]
    pub more: Fields,
}

/// Collects the answer while the steps of a plan are taken.
pub(super) struct Execution {
    pub about: Performed,
    pub lines: Vec<String>,
    /// The first line is the result of a step, which already says that a dry run has changed nothing.
    pub has_heading: bool,
    outcome: String,
    dry_run: bool,
    steps_taken: u64,
}

impl Execution {
    /// Refuses a plan that is not the confirmed one.
    pub fn begin(plan: Plan, confirm: Option<&str>, dry_run: bool) -> Result<Self> {
        let rows: Vec<_> = plan.steps.iter().map(|step| step.rows.digest).chain([plan.retried.digest]).collect();
        let lines = wording::lines(&plan);
        let plan_code = confirmed_code(
            &json!([plan.steps, rows, plan.earlier_copies, plan.name_of_copy]),
            confirm,
            &lines.join("\n"),
        )
        .map_err(|refusal| refusal.with("plan", json!(plan)))?;
        let about = Performed { plan, plan_code, created_jobs: Vec::new(), more: Fields::new() };
        Ok(Self { about, lines, has_heading: false, outcome: "DryRun".to_owned(), dry_run, steps_taken: 0 })
    }

    pub fn steps(&self) -> Vec<Step> {
        self.about.plan.steps.clone()
    }

    pub fn has_one_step(&self) -> bool {
        self.about.plan.steps.len() == 1
    }

    /// Notes the answer to a step, and returns its sentence.
    pub fn note(&mut self, step: &Step, answer: Result<Done<Fields>>) -> Result<String> {
        let done = answer.map_err(|error| self.interrupted(step, error))?;
        if !self.dry_run {
            let job = done.about.get("replacement").or(done.about.get("job")).filter(|_| step.effect.creates_job());
            self.about.created_jobs.extend(job.map(Uuid::deserialize).transpose()?);
            (self.outcome, self.steps_taken) = (done.outcome, self.steps_taken + 1);
        }
        self.about.more = done.about;
        Ok(done.sentence)
    }

    /// Says which of several steps was refused, and how many were taken before it.
    pub fn interrupted(&self, step: &Step, mut error: OperationError) -> OperationError {
        let is_one_of_many = self.about.plan.steps.iter().any(|other| other.subject != step.subject);
        if let (OperationError::Refused(refusal), true) = (&mut error, is_one_of_many) {
            let mut start = format!("{}: ", words::bounded(&step.name, 200));
            if self.steps_taken > 0 {
                start = format!(
                    "The plan stopped after {}. Repeat it for the rest.\n{start}",
                    words::counted(self.steps_taken, "step")
                );
            }
            refusal.message.0.splice(0..0, Message::new(start).0);
        }
        error
    }

    /// Says so if the rows of this job would wait for a file that no schedule creates.
    pub fn advise_run(&mut self, record: &Record) {
        let (tenant, destination) = (record.job.tenant, record.job.destination);
        if !self.about.plan.needs_run {
            return;
        }
        let command = if record.depends_on_period() {
            "waybill job create`, for this job's period".to_owned()
        } else {
            command_line::command_with(&Action::RunNow { tenant, destination }, &record.names()) + "`"
        };
        self.lines.push(format!("No scheduled run will pick up these rows. Send the next file with `{command}."));
    }

    pub fn finish(mut self) -> Done<Performed> {
        self.lines.retain(|line| !line.is_empty());
        if self.dry_run && !self.has_heading {
            self.lines.insert(0, "Nothing was changed. This is the plan:".to_owned());
        }
        if let (true, jobs @ 1..) = (self.dry_run, self.about.plan.unblocked_jobs) {
            self.lines.push(format!("That unblocks {}.", words::counted(jobs, "waiting job")));
        }
        Done::new(&self.outcome, self.lines.join("\n"), self.about)
    }
}

/// Computes the code of the plan with these facts and this text. It refuses a request that has confirmed another plan.
pub(crate) fn confirmed_code(facts: &Value, confirm: Option<&str>, in_words: &str) -> Result<String> {
    let code: String = data_encoding::HEXLOWER.encode(&Sha256::digest(facts.to_string())).chars().take(8).collect();
    if confirm.is_none_or(|confirmed| confirmed.trim().eq_ignore_ascii_case(&code)) {
        return Ok(code);
    }
    let text = format!(
        "Nothing was changed, because the plan differs from the one that you confirmed. The new plan is {code}:\n{in_words}"
    );
    Err(OperationError::conflict("PlanChanged", Message::new(text)).with("plan_code", code))
}

/// Runs a request as a step of a plan. Unless it is a dry run, the audit has it as if the caller had sent it.
pub(super) async fn take<O: Operation>(context: &Context, request: O) -> Result<Done<Fields>> {
    let input = serde_json::to_value(&request)?;
    with_audit::<O, _>(context, input, Box::pin(request.run(context))).await
}

/// Carries out a step. Unless it is a dry run, the audit has it as this narrower request, which a recovery expects.
pub(super) async fn audited<O: Operation + Sync, A: Serialize>(
    context: &Context,
    request: &O,
    step: impl Future<Output = Result<A>>,
) -> Result<Done<Fields>> {
    with_audit::<O, A>(context, serde_json::to_value(request)?, step).await
}

async fn with_audit<O: Operation, A: Serialize>(
    context: &Context,
    input: Value,
    step: impl Future<Output = Result<A>>,
) -> Result<Done<Fields>> {
    let input: Fields = serde_json::from_value(input)?;
    let mut entry = Entry::of(&O::ROUTE, &context.caller, &input);
    entry.request.tenant = Some(context.tenant);
    let is_dry_run = input.get("dry_run") == Some(&Value::Bool(true));
    let begun = if is_dry_run { None } else { Some(entry.record(&context.pool, None).await?) };
    let result = step.await.and_then(|answer| Ok(serde_json::to_value(answer)?));
    if let Some(begun) = begun
        && let Err(error) = audit::finish(&context.pool, begun, outcome_of(&result)).await
    {
        tracing::warn!(action = O::ROUTE.name, %error, "the outcome could not be written to the audit log");
    }
    Ok(serde_json::from_value(result?)?)
}

pub(super) fn answer(outcome: &str, sentence: &str, fields: Value) -> Result<Done<Fields>> {
    Ok(Done::new(outcome, sentence, serde_json::from_value(fields)?))
}

/// Only a dry run needs no reason.
pub(crate) fn reason(given: Option<&Words>, dry_run: bool) -> Result<Words> {
    let words = given.cloned().or_else(|| dry_run.then(|| Words("a dry run".to_owned())));
    words.ok_or_else(|| OperationError::invalid("give a reason, or ask for a dry run"))
}

/// What is recorded about the latest job that the text names, or about the job that has delivered its file.
pub(super) async fn delivery(context: &Context, typed: &str) -> Result<Record> {
    let job = jobs::named(&context.pool, context.tenant, context.destinations(), typed).await?.to_read;
    let record = jobs::record(&context.pool, job).await?;
    let deciding = record.delivery().job;
    if record.recorded_state() == DeliveryState::Delivered && deciding != job.id && !record.needs_person() {
        return jobs::record(&context.pool, JobRef { id: deciding, ..job }).await;
    }
    Ok(record)
}

/// Turns an obstacle into a refusal that also says what to do instead.
pub(super) async fn planned(
    context: &Context,
    record: &Record,
    plan: std::result::Result<Plan, Obstacle>,
) -> Result<Plan> {
    match plan {
        Ok(plan) => Ok(plan),
        Err(why) => Err(refusal(&context.pool, why, record).await),
    }
}
