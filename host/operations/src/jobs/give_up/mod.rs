//! Gives a delivery up, so that nothing more of it is sent and it blocks no later one.
//!
//! This finds the job that a request is about. `waybill_rules::verbs` makes the plan, `writes` carries its steps out,
//! and `text` describes them.

mod text;
mod writes;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_rules::file_set::FileSet;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::verbs::{self, Closing, Delivery, Effect, GiveUp, Obstacle, RowsDecision, Step};
use waybill_store::attention::problems;
use waybill_store::{self as store, Pool};

pub use self::text::{refusal, serial_after, unexplained};
use super::cancel::CancelRequest;
use super::read::record;
use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::explain::{self, Reach, Record};
use crate::verbs::wording;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct GivenUp {
    #[serde(flatten)]
    pub job: JobRef,
    pub dry_run: bool,
    /// Null if the destination does not filter out rows that were already sent.
    pub decision: Option<RowsDecision>,
    /// How many rows the decision is about.
    pub rows: u64,
}

/// The action that gives up the delivery with these facts, with each decision about its rows that the planner accepts.
pub(crate) fn action(job: JobRef, facts: &Delivery) -> Result<Action, Obstacle> {
    use RowsDecision::{AllOwed, Held, Owed, WrittenOff};
    let plan = |rows| verbs::give_up(facts, GiveUp { rows, is_confirmed: true, ..GiveUp::default() });
    // The planner takes `AllOwed` for `Owed` if no row is unconfirmed.
    let is_possible = |decision: &RowsDecision| {
        let mut closings =
            plan(Some(*decision)).into_iter().flat_map(|plan| plan.steps).filter_map(|step| step.closing);
        closings.any(|closing| *decision != AllOwed || closing.decision == Some(AllOwed))
    };
    let choices: Vec<_> = [Owed, AllOwed, Held, WrittenOff].into_iter().filter(is_possible).collect();
    match plan(None) {
        Ok(plan) if plan.has(Effect::CloseProblem) => Ok(Action::Dismiss(job)),
        Ok(_) => Ok(Action::GiveUp { job, has_rows: false, choices: Vec::new() }),
        Err(why) if choices.is_empty() => Err(why),
        Err(_) => Ok(Action::GiveUp { job, has_rows: true, choices }),
    }
}

/// Why it is refused to dismiss this job or to unblock the jobs behind it, if that would send or drop rows without a
/// decision.
pub async fn undecided_rows(pool: &Pool, job: &Job) -> Result<Option<Message>, OperationError> {
    if store::job_conditions(pool, job.id).await?.keyed.queries.is_empty() {
        return Ok(None);
    }
    let found = record(pool, job.into()).await?;
    let explained = |why| Ok(Some(Message::new(wording::obstacle(why)).see(Action::Explain(job.into()))));
    if found.is_refused_manifest() {
        return explained(Obstacle::RefusedManifest);
    }
    let facts = Box::pin(found.facts(pool, Reach::OwnFiles)).await?;
    if facts.has_refused_siblings && job.status == Status::Completed {
        return explained(Obstacle::RefusedSiblings);
    }
    Ok((found.has_undecided_rows() || facts.is_about_refusals()).then(|| {
        let question = text::question(&found, &facts);
        match action(job.into(), &facts) {
            Ok(action) => question.text(" Decide with: ").action(action),
            Err(_) => question.see(Action::Explain(job.into())),
        }
    }))
}

/// The record of the job that giving up `named` is about: the one that its delivery's state comes from or, for a file of
/// an incomplete set, the job of the set. With `may_close_problem`, a job that has only a problem of its own stays the subject.
pub async fn subject(pool: &Pool, named: Record, may_close_problem: bool) -> Result<Record, OperationError> {
    Ok(Box::pin(other_subject(pool, &named, may_close_problem)).await?.unwrap_or(named))
}

/// Like [`subject`], but `None` if that is `named` itself.
pub(crate) async fn other_subject(
    pool: &Pool,
    named: &Record,
    may_close_problem: bool,
) -> Result<Option<Record>, OperationError> {
    let read = async |id| record(pool, JobRef { tenant: named.job.tenant, id }).await;
    // Among jobs that have all ended without a delivery, the latest one has the delivery's problem.
    let has_ended = named.recorded_state().has_ended_undelivered() && named.conditions.refusal().is_some();
    let deciding = named.family.jobs().first().filter(|_| has_ended).map_or(named.delivery().job, |latest| latest.id);
    let is_subject = deciding == named.job.id || (may_close_problem && named.is_only_a_problem());
    let other = if is_subject { None } else { Some(read(deciding).await?) };
    let found = other.as_ref().unwrap_or(named);
    let is_own_decision = explain::awaits_approval(&found.job, &found.conditions) || !found.stops_its_set();
    let set = found.conditions.set.as_ref().filter(|set| set.is_member() && !is_own_decision);
    match set.and_then(|set| set.files.last()) {
        Some(last) => read(last.job).await.map(Some),
        None => Ok(Box::pin(disputed_member(pool, found)).await?.or(other)),
    }
}

/// The member that has the problem of a complete set, if closing that problem is all that is left to decide.
async fn disputed_member(pool: &Pool, set: &Record) -> Result<Option<Record>, OperationError> {
    if set.job.status != Status::Completed || set.conditions.set.as_ref().is_none_or(FileSet::is_member) {
        return Ok(None);
    }
    let problem = problems::of_delivery(pool, set.job.tenant, &set.job.delivery_key).await?;
    let Some(id) = problem.and_then(|problem| problem.job).filter(|id| *id != set.job.id) else { return Ok(None) };
    let member = record(pool, JobRef { tenant: set.job.tenant, id }).await?;
    let is_all = member.is_only_a_problem() && set.facts(pool, Reach::OwnFiles).await?.refused().is_empty();
    Ok(is_all.then_some(member))
}

/// Plans and gives up only the first group of the delivery's rows, as [`Delivery::first_group`] defines it.
pub async fn first_group(
    pool: &Pool,
    named: JobRef,
    asked: GiveUp,
    request: Option<&CancelRequest>,
) -> Result<(GivenUp, String), OperationError> {
    let found = subject(pool, record(pool, named).await?, false).await?;
    let facts = Box::pin(found.facts(pool, Reach::OwnFiles)).await?.first_group();
    // Retried rows are a group of their own, so the caller can mean no others.
    let plan = match verbs::give_up_as_one(&facts, GiveUp { is_confirmed: true, ..asked }) {
        Ok(plan) => plan,
        Err(why) => return Err(refusal(pool, why, &found, &facts).await),
    };
    let step = plan.steps.iter().find_map(|step| Some((step, step.closing.as_ref()?)));
    let step = step.ok_or_else(|| OperationError::invalid("there is nothing to give up"))?;
    let (given_up, sentence) = take(pool, (&found, &facts), step, request).await?;
    Ok((given_up, wording::still_owed(&plan).iter().fold(sentence, |text, warning| text + " " + warning)))
}

/// Takes a step of the plan for `found`, or only describes it if there is no `request`. Returns what was decided, and the
/// sentences that say so. A step about one piece of a run has none, because the plan describes it.
pub async fn take(
    pool: &Pool,
    (found, facts): (&Record, &Delivery),
    (step, closing): (&Step, &Closing),
    request: Option<&CancelRequest>,
) -> Result<(GivenUp, String), OperationError> {
    let job = JobRef { tenant: found.job.tenant, id: step.subject };
    let released = match request {
        Some(request) => Box::pin(writes::carry_out(pool, job, closing, request)).await?,
        None => None,
    };
    let given_up = GivenUp { job, dry_run: request.is_none(), decision: closing.decision, rows: step.rows.count };
    let sentence = (job.id == found.job.id).then(|| text::result(found, facts, closing, given_up.dry_run, released));
    Ok((given_up, sentence.unwrap_or_default()))
}
