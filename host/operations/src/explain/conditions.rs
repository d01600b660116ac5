//! What a job's deadline, size and position in the delivery order add to its explanation.

use waybill_rules::file_set::FileSet;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::policy::{Conditions, JobAhead};

use super::{file_set, kept_file};
use crate::text::words::at;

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

/// The job that this one waits for, in the delivery order or for its file name.
pub(super) fn job_before(conditions: &Conditions) -> Option<&JobAhead> {
    let in_order = conditions.order.as_ref().and_then(|order| order.ahead.as_ref());
    in_order.or_else(|| conditions.name_wait.as_ref()?.ahead.as_ref())
}

fn holds_up(conditions: &Conditions) -> bool {
    conditions.order.as_ref().is_some_and(|order| order.holds_up)
}
