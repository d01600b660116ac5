//! Chooses the one thing that a person should do about a job.
//!
//! [`choose`] decides, and nothing changes its result afterwards. It starts from the remedy that the job's state
//! suggests, and advises a retry only if the verb's plan would send something and has no warning about duplicates.

mod commands;
pub(super) mod listed;
mod plans;
mod remedy;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_rules::file_set::FileSet;
use waybill_rules::job::status::Status;
use waybill_rules::verbs::Refusal;
use waybill_store::Pool;

use self::plans::Plans;
use super::{OfferedStep, Record, file_set};
use crate::action::{Action, JobRef};
use crate::error::OperationError;
use crate::words::without_commands;

/// What to do next. `next` has every possible step, with its conditions and consequences.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Recommendation {
    pub advice: String,
    /// Absent if it is done outside Waybill, or if there is only waiting to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
    /// The action in a terminal, with names in place of ids where those are unambiguous.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The action as a request, if it is one of the verbs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<crate::http::VerbRequest>,
    /// True if the action is a replacement without any risk, so that it can be requested with `only_if_unsent`.
    pub is_first_sending: bool,
}

impl Recommendation {
    fn new(record: &Record, (advice, action): Advice) -> Self {
        let is_first_sending =
            matches!(action, Some(Action::Replace { file_removed: false, .. })) && record.risk_of_replacing.is_none();
        let missing = remedy::missing_parameter(record);
        let command = action.as_ref().map(|action| commands::with_names(record, action, missing));
        let request = action.as_ref().and_then(crate::http::verb_request);
        Self { advice: without_commands(&advice), action, command, request, is_first_sending }
    }
}

/// Advice, and the action that carries it out.
type Advice = (String, Option<Action>);

#[derive(Default)]
pub(super) struct Choice {
    pub recommended: Option<Recommendation>,
    /// The action that ends a delivery which is no longer needed, and its command.
    pub way_out: Option<Action>,
    pub dismissal: Option<String>,
    /// The possible steps, without a retry whose plan would send nothing.
    pub next: Vec<OfferedStep>,
}

pub(super) async fn choose(pool: &Pool, record: &Record) -> Result<Choice, OperationError> {
    let mut next = record.offered_steps();
    if let Some((advice, file)) = more_urgent_file_of_set(record) {
        let recommended = Recommendation::new(record, (advice.to_owned(), Some(Action::Explain(file))));
        return Ok(Choice { recommended: Some(recommended), next, ..Choice::default() });
    }
    let subject = file_set::awaited_member(record).unwrap_or(record);
    let (remedy, way_out) = (remedy::propose(subject), way_out(subject));
    let dismissal = way_out.as_ref().map(|action| commands::with_names(subject, action, None));
    let proposed = remedy.as_ref().and_then(|(_, action)| action.as_ref());
    let retries = proposed.is_some_and(is_retry);
    let gives_up_in_set = record.conditions.set.is_some()
        && matches!(proposed, Some(Action::Dismiss(job) | Action::GiveUp { job, .. }) if job.id == record.job.id);
    // The plans take several statements to read, and other remedies do not depend on them.
    if record.held || !(retries || gives_up_in_set || record.has_files_beneath()) {
        let recommended = remedy.map(|advice| Recommendation::new(subject, advice));
        return Ok(Choice { recommended, way_out, dismissal, next });
    }

    let plans = Box::pin(Plans::read(pool, record)).await?;
    let for_set = plans.for_refusals_in_set().filter(|_| gives_up_in_set);
    let for_files = plans.for_files_beneath(record).filter(|_| !retries && for_set.is_none());
    let for_files = for_files.filter(|_| !gives_up_in_set || record.has_files_beneath());
    let (way_out, dismissal) = match plans.command_for_whole_set() {
        Some(command) => (Some(plans.give_up.clone()), Some(command)),
        None if for_files.is_some() => (Some(plans.give_up.clone()), dismissal),
        None => (way_out, dismissal),
    };
    let for_obstacle = plans.for_obstacle((&record.job).into()).filter(|_| retries);
    next.retain(|step| !(for_obstacle.is_some() && step.action.as_ref().is_some_and(is_retry)));
    let (about, advice) = match for_set.or(for_files).or(for_obstacle) {
        Some(advice) => (record, Some(advice)),
        None => (subject, remedy),
    };
    let recommended = advice.map(|advice| match advice.1.as_ref().and_then(|action| plans.warning_against(action)) {
        Some(warning) => Recommendation::new(record, warning),
        None => Recommendation::new(about, advice),
    });
    let is_barred = way_out.as_ref().is_some_and(|action| plans.bars(action));
    let (way_out, dismissal) = if is_barred { (None, None) } else { (way_out, dismissal) };
    Ok(Choice { recommended, way_out, dismissal, next })
}

const fn is_retry(action: &Action) -> bool {
    matches!(
        action,
        Action::Retry(_)
            | Action::ReleaseRows { .. }
            | Action::ReleaseRefusedRows { .. }
            | Action::Replace { is_unknown: false, .. }
    )
}

/// Another file of the job's set, whose outcome must be decided before anything else, and the advice that says so.
fn more_urgent_file_of_set(record: &Record) -> Option<(&'static str, JobRef)> {
    if let Some(member) = file_set::disputed_member(record) {
        return Some(("One file of this set is disputed. Follow the advice for that file.", (&member.job).into()));
    }
    let (job, file) = (&record.job, record.conditions.set.as_ref().and_then(FileSet::missing)?);
    let is_unknown = file.status == Status::OutcomeUnknown && file.delivery_key != job.delivery_key;
    let advice = "Another file of this set may have arrived. Settle its outcome first.";
    (is_unknown && job.status == Status::Failed && !record.held)
        .then_some((advice, JobRef { tenant: job.tenant, id: file.job }))
}

/// The action that ends a delivery which is no longer needed. Dismissing is enough only if nothing of it can still be
/// sent, blocks other jobs or is owed.
fn way_out(record: &Record) -> Option<Action> {
    let (job, status) = ((&record.job).into(), record.job.status);
    let awaits_approval = status == Status::Queued && record.conditions.file_to_approve().is_some();
    let has_held_rows = record.was_not_approved() && record.has_undecided_rows();
    ((awaits_approval || has_held_rows || record.needs_person()) && !record.held && !record.is_refused_manifest()).then(
        || {
            if record.is_only_a_problem() && record.refusal() != Some(Refusal::SomeRows) {
                Action::Dismiss(job)
            } else {
                Action::GiveUp { job, has_rows: record.withholds_rows() }
            }
        },
    )
}
