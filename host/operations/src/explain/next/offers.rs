//! The steps that several states offer, each with its action and with what always follows from it.

use waybill_rules::job::model::Job;
use waybill_store::{ComingLook, DestinationState, LaterLooks};

use crate::action::{Action, JobRef, Outcome};
use crate::explain::step::{Consequence, Step};
use crate::words::is_generated_key;

/// The step that unblocks a queued job whose destination waits for a person.
pub(super) fn held_up(job: &Job, state: Option<&DestinationState>) -> Option<Step> {
    let (state, tenant, destination) = (state?, job.tenant, job.destination);
    if !state.enabled {
        let instruction = "Enable its destination again, once the reason for disabling it no longer applies.";
        return Some(Step::new(Action::EnableDestination { tenant, destination }, instruction));
    }
    state.attention.as_ref().map(|_| {
        Step::new(Action::ResumeDestination { tenant, destination }, "Fix its destination, then resume it.")
            .then(Consequence::JobsTriedAgain)
    })
}

/// A new job for the same destination. It has a key of its own: a generated one only where this job has one.
pub(super) fn create(job: &Job, scope: Scope, instruction: &str) -> Step {
    let needs_scope = scope == Scope::Another || !job.scope.as_object().is_some_and(serde_json::Map::is_empty);
    let needs_key = !is_generated_key(&job.delivery_key);
    Step::new(
        Action::Create { tenant: job.tenant, destination: Some(job.destination), needs_scope, needs_key },
        instruction,
    )
}

/// What a new job exports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The scope of the earlier job, which may have no parameters.
    Same,
    Another,
}

/// Offers to check the partner's server now, if there is something to look for and no check is due.
pub(super) fn look(job: &Job, looks: Option<LaterLooks>, instruction: &str) -> Option<Step> {
    matches!(looks?.next, ComingLook::At(_) | ComingLook::Never)
        .then(|| Step::new(Action::Look(job.into()), instruction))
}

pub(super) fn reconcile(job: &Job, outcome: Outcome, instruction: &str) -> Step {
    Step::new(Action::Reconcile { job: job.into(), attempt: job.attempt, outcome }, instruction).then(match outcome {
        Outcome::Completed => Consequence::EndsCompleted,
        Outcome::NotDelivered => Consequence::EndsNotDelivered,
    })
}

pub(super) fn correct(job: &Job, to: Outcome, instruction: &str) -> Step {
    Step::new(Action::Correct { job: job.into(), attempt: job.attempt, to, is_refused: false }, instruction)
        .then(Consequence::CorrectedOnce)
}

/// The correction of a delivered file that the partner has refused.
pub(super) fn record_refusal(job: &Job, is_undisputed: bool) -> Step {
    let action =
        Action::Correct { job: job.into(), attempt: job.attempt, to: Outcome::NotDelivered, is_refused: is_undisputed };
    Step::new(action, "Change the recorded outcome to Failed/NotDelivered.").then(Consequence::CorrectedOnce)
}

pub(super) fn look_at_original(job: &Job) -> Step {
    let original = JobRef { tenant: job.tenant, id: job.replaces.unwrap_or(job.id) };
    Step::new(Action::Explain(original), "Open the original job and settle its outcome.")
}
