//! The verb `resume`, which lets a destination's jobs continue, or says which confirmation they still wait for.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;
use waybill_operations::destinations::destination_profile;
use waybill_operations::verbs::wording;
use waybill_operations::{Input, Message, OperationError, destinations, server_check};
use waybill_rules::access::AccessRole;
use waybill_rules::ids::DestinationId;
use waybill_rules::rows::RowsWait;
use waybill_rules::stored_text;
use waybill_rules::verbs::{self, Effect, Statement, Step, Waits};
use waybill_store::shared_waits::{self, Waiting};
use waybill_store::{self as store, Timestamp};

use super::execution::{self, Execution, Fields, Performed, take};
use crate::operation::{Context, Operation, Result};
use crate::relay;
use crate::requests::destinations::{EnableDestination, ResumeDestination};
use crate::requests::fields::{Done, Words};
use crate::requests::partners::{CheckServer, ServerCheck};
use crate::requests::periods::ApproveQuery;
use crate::requests::rows::{ConfirmRows, YesOrNo};
use crate::requests::schedules::{AllowOverlap, ListSchedules, ResumeSchedule, ScheduleSummary};
use crate::requests::serial::ShowSerial;
use crate::route::Route;

const KEEP_LEDGER: &str = "To keep the ledger and send only new rows, answer yes.";

/// Resume a destination, and any of your other destinations that are blocked by the same cause.
///
/// If it needs attention, a host first checks its server and queries again. A request can include at most one of the
/// confirmations `answer`, `rows_complete`, `last_run`, `new_query` and `allow_overlap`. In the response,
/// `still_waits_for` lists those that are still needed.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct Resume {
    /// The destination's name or id.
    pub destination: String,
    /// Required with a confirmation, and to enable a disabled destination.
    pub reason: Option<Words>,
    /// The answer about a new receiver, source or key. `yes` keeps the ledger, and `no` begins a new one.
    pub answer: Option<YesOrNo>,
    /// Confirms that the ledger contains every row that was sent or written off.
    #[serde(default)]
    pub rows_complete: bool,
    /// Resume without the check, or although a directory has left its mount, or the ledger lacks the rows of a delivery
    /// that is known to have arrived.
    #[serde(default)]
    pub anyway: bool,
    /// After a restore: the last run whose file may have reached the partner.
    pub last_run: Option<Timestamp>,
    /// The partner's last period ends at `last_run`, although the schedule has no run then.
    #[serde(default)]
    pub exactly: bool,
    /// Queued jobs of a schedule may use the query that was changed after their creation.
    #[serde(default)]
    pub new_query: bool,
    /// A schedule may send the rows that an earlier schedule sends too.
    #[serde(default)]
    pub allow_overlap: bool,
    /// The schedule that the confirmation applies to. Optional if there is only one.
    pub schedule: Option<String>,
    /// Only return the plan.
    #[serde(default)]
    pub dry_run: bool,
    /// The `plan_code` of a dry run. If the plan has changed since, the request is refused with `PlanChanged`.
    pub confirm: Option<String>,
}

impl Operation for Resume {
    type Answer = Done<Performed>;
    const ROUTE: Route =
        Route::post("action.resume", "/destinations/{destination}/actions/resume", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (pool, statement) = (&context.pool, self.statement()?);
        let id = destinations::existing(pool, context.tenant, &self.destination).await?;
        if let Statement::Answer { is_yes } = statement {
            waybill_operations::rows::check_answer(pool, id, is_yes).await?;
        }
        let mut around = shared_waits::around(pool, id).await?;
        around.retain(|one| {
            context.caller.grants.allow(Self::ROUTE.role, Some(one.tenant)) && context.sees(one.destination)
        });
        let mut waits = waits(context, id, &around, self.answer == Some(YesOrNo::No)).await?;
        waits.can_be_checked &= !self.anyway;
        let mut execution = Execution::begin(verbs::resume(&waits, statement), self.confirm.as_deref(), self.dry_run)?;
        // A plain resume is also how people retry, so it must not accept an empty mount point.
        let accepts_move = self.anyway && matches!(statement, Statement::Fixed { .. });
        let left = if accepts_move { store::mounts::missing(pool, id).await? } else { Vec::new() };
        let moved = (!left.is_empty())
            .then(|| format!("Files go to the directory as it is now, without the mount on {}.", left.join(" or ")));
        if self.dry_run {
            execution.lines.extend(moved);
            execution.lines.extend((!execution.about.plan.sent.is_empty()).then(|| KEEP_LEDGER.to_owned()));
            if matches!(statement, Statement::Fixed { .. }) {
                for wait in Box::pin(still_waits_for(context, id, &around)).await? {
                    execution.about.plan.unblocked_jobs = 0;
                    execution.lines.push(format!("\nThe destination would still wait: {wait}"));
                }
            }
            return Ok(execution.finish());
        }
        // What has happened to a single destination is told by its steps.
        if execution.about.plan.sent.is_empty() && execution.steps().iter().all(|step| step.subject == id) {
            execution.lines.clear();
        }
        if let Some(moved) = moved {
            store::mounts::forget(pool, id, &left).await?;
            execution.lines.push(moved);
        }
        let mut sentence = String::new();
        for step in execution.steps() {
            let waiting = around.iter().find(|one| one.destination == step.subject);
            let context = &context.for_tenant(waiting.map_or(context.tenant, |one| one.tenant));
            match step.effect {
                Effect::Check => execution
                    .lines
                    .push(check(context, id, waiting.is_some_and(|one| one.refusal_at_source == Some(true))).await?),
                Effect::ForgetWriteOffs => {}
                _ => sentence = execution.note(&step, Box::pin(self.take(context, id, &step)).await)?,
            }
        }
        let still = Box::pin(still_waits_for(context, id, &around)).await?;
        execution.lines.push(sentence);
        execution.lines.extend(still.iter().map(|wait| format!("\nStill waiting: {wait}")));
        let is_blocked = !still.is_empty() || execution.about.more.get("woken").is_some_and(serde_json::Value::is_null);
        let more = [("still_waits_for", json!(still)), ("is_blocked", json!(is_blocked))];
        execution.about.more.extend(more.map(|(name, value)| (name.to_owned(), value)));
        Ok(execution.finish())
    }
}

impl Resume {
    fn statement(&self) -> Result<Statement> {
        let mut made = [
            self.answer.map(|answer| Statement::Answer { is_yes: answer == YesOrNo::Yes }),
            self.rows_complete.then_some(Statement::LedgerIsComplete),
            self.last_run.map(|_| Statement::LastRun),
            self.new_query.then_some(Statement::NewQuery),
            self.allow_overlap.then_some(Statement::AllowOverlap),
        ]
        .into_iter()
        .flatten();
        match (made.next(), made.next()) {
            (only, None) => Ok(only.unwrap_or(Statement::Fixed { has_reason: self.reason.is_some() })),
            _ => Err(OperationError::invalid(
                "give only one of answer, rows_complete, last_run, new_query and allow_overlap at a time",
            )),
        }
    }

    async fn take(&self, context: &Context, named: Uuid, step: &Step) -> Result<Done<Fields>> {
        let destination = step.subject.to_string();
        if step.effect == Effect::Resume {
            return take(context, ResumeDestination { destination, reason: self.reason.clone(), keep_disabled: true })
                .await;
        }
        let reason = execution::reason(self.reason.as_ref(), false)?;
        match (step.effect, self.last_run) {
            (Effect::Enable, _) => take(context, EnableDestination { destination, reason }).await,
            (Effect::ApproveQuery, _) => {
                take(context, ApproveQuery { destination, schedule: self.schedule(context, named).await?, reason })
                    .await
            }
            (Effect::AllowOverlap, _) => {
                take(context, AllowOverlap { destination, schedule: self.schedule(context, named).await?, reason })
                    .await
            }
            (_, Some(last)) => {
                let schedule = self.schedule(context, named).await?;
                take(context, ResumeSchedule { destination, schedule, last, exactly: self.exactly, reason }).await
            }
            (_, None) => {
                if step.subject != named {
                    shared_waits::share_ledger_question(
                        &context.pool,
                        DestinationId(named),
                        DestinationId(step.subject),
                    )
                    .await?;
                }
                take(context, ConfirmRows { destination, answer: self.answer, anyway: self.anyway, reason }).await
            }
        }
    }

    async fn schedule(&self, context: &Context, destination: Uuid) -> Result<String> {
        let names: Vec<_> = schedules(context, destination).await?.into_iter().map(|one| one.name).collect();
        match (&self.schedule, names.as_slice()) {
            (Some(only), _) | (None, [only]) => Ok(only.clone()),
            (None, []) => Err(OperationError::invalid("the destination has no schedule")),
            (None, several) => {
                Err(OperationError::invalid(format!("name one of {} with --schedule", several.join(", "))))
            }
        }
    }
}

async fn waits(context: &Context, id: Uuid, around: &[Waiting], with_ledgers: bool) -> Result<Waits> {
    let all = around.iter().map(|one| verbs::Destination {
        id: one.destination,
        name: one.name.clone(),
        is_enabled: one.is_enabled,
        queued_jobs: one.queued_jobs.unsigned_abs(),
        has_same_refusal: one.refusal_at_source.is_some(),
        has_same_question: one.has_same_question,
    });
    let (mut named, others): (Vec<_>, Vec<_>) = all.partition(|one| one.id == id);
    let attention = store::destination_state(&context.pool, id).await?.and_then(|state| state.attention);
    let [sent, written_off] =
        if with_ledgers { store::verbs::ledgers(&context.pool, id).await? } else { Default::default() };
    // Scratch files cannot show why a delivered file has vanished.
    let can_be_checked = attention.is_some_and(|attention| !attention.why.starts_with(stored_text::VANISHED));
    Ok(Waits { named: named.pop().unwrap_or_default(), can_be_checked, others, sent, written_off })
}

/// Has a host check the destination, because only a host has the credentials that its jobs use. Returns the result in words, or
/// refuses if the jobs would stop again for certain.
async fn check(context: &Context, destination: Uuid, was_source_refused: bool) -> Result<String> {
    let request = relay::Request::new(&CheckServer::ROUTE, context, json!({ "destination": destination }));
    let check: ServerCheck = match request.pass_on(&context.pool).await {
        Err(OperationError::Refused(refusal)) => {
            return Ok(format!(
                "The destination was not checked: {}",
                waybill_operations::actions::command_line::message(&refusal.message)
            ));
        }
        answer => serde_json::from_value(answer?)?,
    };
    if check.outcome == "Agrees" {
        return Ok("The server and queries passed the check.".to_owned());
    }
    let failed = waybill_remote::contradictions(&check.findings).chain(waybill_remote::contradictions(&check.queries));
    let failed: Vec<_> = failed.chain(server_check::not_asked(&check.queries)).cloned().collect();
    let problem = check.more.get("problem").and_then(|problem| problem.as_str()).unwrap_or_default();
    let found =
        format!("The check has failed: {problem}\n{}", server_check::findings_text(&failed)).trim_end().to_owned();
    let is_certain = check.outcome == "Contradicts"
        || !(check.retry || check.more.contains_key("seen"))
        || (was_source_refused && check.outcome.starts_with("Query"));
    if !is_certain {
        return Ok(found);
    }
    let text = format!("Nothing was resumed. {found}\nFix that, and resume again. To resume without the check, add ");
    Err(OperationError::conflict("CheckFailed", Message::new(text).input(Input::Anyway).text(".")))
}

async fn still_waits_for(context: &Context, id: Uuid, around: &[Waiting]) -> Result<Vec<String>> {
    let profile = destination_profile::read(&context.pool, context.tenant, &id.to_string()).await?;
    let mut question = Vec::from_iter(profile.rows_question());
    if profile.rows_wait.is_some_and(RowsWait::is_question) {
        let after_no = verbs::resume(&waits(context, id, around, true).await?, Statement::Answer { is_yes: false });
        question.extend(wording::lines(&after_no).into_iter().filter(|_| !after_no.sent.is_empty()));
    }
    let mut all = Vec::from_iter((!question.is_empty()).then(|| question.join("\n")));
    for one in schedules(context, id).await? {
        let problem = one.problem.filter(|_| one.held || one.overlaps || one.jobs_with_changed_query > 0);
        all.extend(problem.map(|problem| format!("the schedule {}, because {problem}.", one.name)));
    }
    if profile.numbered {
        let counter = ShowSerial { destination: id.to_string(), date: None }.run(context).await?;
        if counter.outcome == "Held" {
            all.push(format!("{} Use `waybill partner serial --last`.", counter.sentence));
        }
    }
    Ok(all)
}

async fn schedules(context: &Context, destination: Uuid) -> Result<Vec<ScheduleSummary>> {
    let mut all = ListSchedules { runs: Some(0) }.run(context).await?;
    all.retain(|one| one.destination == destination && !one.removed);
    Ok(all)
}
