//! What a job's deadline, size and position in the delivery order add to its explanation.

use waybill_rules::file_set::FileSet;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::policy::Conditions;

use super::step::Step;
use super::{file_set, kept_file};
use crate::action::{Action, JobRef};
use crate::words::at;

/// Sentences that follow the job's status.
pub(super) fn remarks(job: &Job, conditions: &Conditions) -> impl Iterator<Item = String> {
    [
        conditions.serial.map(|serial| format!("Its serial number is {serial}.")),
        conditions
            .deadline
            .filter(|_| conditions.deadline_missed)
            .map(|time| format!("It missed its deadline, {}.", at(time))),
        conditions
            .small
            .as_ref()
            .and_then(|small| Some(format!("{} approved this unusually small export.", small.approved_by.as_ref()?))),
        holds_up(conditions)
            .then(|| "Later jobs for this destination are blocked until this one is delivered or given up.".to_owned()),
        conditions.bars_replacement().filter(|_| job.status.is_replaceable(job.failure_reason)),
    ]
    .into_iter()
    .flatten()
    .chain(file_set::remark(conditions).filter(|_| file_set::incomplete(conditions).is_none()))
    .chain(kept_file::remarks(conditions))
}

pub(crate) fn awaits_approval(job: &Job, conditions: &Conditions) -> bool {
    // A member is approved with its set, unless it is a replacement.
    let is_member = job.replaces.is_none() && conditions.set.as_ref().is_some_and(FileSet::is_member);
    job.status == Status::Queued
        && (conditions.unapproved().is_some_and(|small| !small.skip)
            || (conditions.file_to_approve().is_some() && !is_member))
}

/// The warning for a person who would settle a delivered file as lost, if no retry is possible afterward.
pub(super) fn after_loss(conditions: &Conditions) -> Option<String> {
    let mut text = conditions.bars_replacement()?;
    if conditions.set.is_some() || conditions.piece_of.is_some() {
        text += " One file of a set or run is never rebuilt.";
        if conditions.keyed.filtered_queries() > 0 {
            text += " To send its rows in the next file, give it up afterward with its rows owed.";
        }
    }
    Some(text)
}

/// The one thing to do while it is not known which rows an API has imported.
pub(super) fn step_for_unknown_result(conditions: &Conditions) -> Option<Step> {
    conditions.unknown_result.as_ref().map(|_| {
        Step::elsewhere(
            "Ask the partner which rows they have imported, and record their answer. Do not resend anything before \
             that. `waybill answer show` has the commands.",
        )
    })
}

/// The steps of the job's state, with those that its conditions add or take away.
pub(super) fn steps(job: &Job, conditions: &Conditions, mut steps: Vec<Step>) -> Vec<Step> {
    if conditions.bars_replacement().is_some() {
        steps.retain(|step| !matches!(step.action, Some(Action::Replace { .. })));
    }
    kept_file::adjust_steps(job, conditions, &mut steps);
    if let Some(step) = step_for_unknown_result(conditions) {
        steps = vec![step];
    }
    if file_set::has_lost_its_file(job, conditions) {
        steps = vec![Step::elsewhere(file_set::CANNOT_BE_COMPLETED)];
    }
    for step in steps
        .iter_mut()
        .filter(|step| conditions.upload.is_some() && matches!(step.action, Some(Action::Create { .. })))
    {
        // A new job that is created without the uploaded file would export the query's rows instead.
        *step = Step::elsewhere("If the file is still needed, upload it again with a new delivery key.");
    }
    if holds_up(conditions) {
        let words = "Or unblock the later jobs. You cannot retry this one afterward. If it has a serial number, the next job reuses it, unless a file with that number may have arrived.";
        steps.push(Step::new(Action::ReleaseTurn(job.into()), words));
    }
    let in_order = conditions.order.as_ref().and_then(|order| order.ahead.as_ref());
    if let Some(ahead) = in_order.or_else(|| conditions.name_wait.as_ref()?.ahead.as_ref()) {
        steps.insert(
            0,
            Step::new(Action::Explain(JobRef { tenant: job.tenant, id: ahead.job }), "See the job before it."),
        );
    }
    if awaits_approval(job, conditions) {
        steps.retain(|step| !matches!(step.action, Some(Action::Watch(_))));
        let instruction = match conditions.file_to_approve() {
            Some(kept) if kept_file::has_earlier_content(kept) => {
                "Approve it only if the partner must get the same content twice. `waybill job preview` shows what is in it."
            }
            Some(kept) if kept.needs_second_person => {
                "A second person must review and approve the file, using their own token or sign-in. It is then \
                 sent exactly as reviewed. `waybill job preview` shows what is in it."
            }
            Some(_) => {
                "Review the file, and approve it if it is correct. It is then sent exactly as reviewed. `waybill \
                 job preview` shows what is in it."
            }
            None => {
                "If you expect an export this small, approve it. The file is then rebuilt and sent, unless it has \
                 become even smaller."
            }
        };
        let kept = conditions.file_to_approve();
        let action = Action::Approve {
            job: job.into(),
            checksum: kept.and(conditions.checksum_to_approve).map(String::from),
            by_second_person: kept.is_some_and(|kept| kept.needs_second_person),
        };
        steps.insert(0, Step::new(action, instruction));
    }
    steps
}

fn holds_up(conditions: &Conditions) -> bool {
    conditions.order.as_ref().is_some_and(|order| order.holds_up)
}
