//! What a set of files adds to the explanation of a job.
//!
//! The state of a set's own job tells only of its last file. So whatever is said of that job begins with how many files
//! the partner has, and the advice is that for the first file that is missing.

use waybill_rules::file_set::FileSet;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::policy::Conditions;

use crate::words::bounded;

/// The most characters of a name or a key.
const NAME: usize = 200;
/// The most files that a sentence names.
const MOST_NAMED: usize = 10;

pub(super) const PARTLY_DELIVERED: &str = "The partner may have only a part of the set. Agree with them what becomes of those files before you create a new job.";

/// The set, if this is its own job and the partner has only a part of it, or may have.
pub(crate) fn incomplete(conditions: &Conditions) -> Option<&FileSet> {
    conditions
        .set
        .as_ref()
        .filter(|set| !set.is_member() && set.has_begun && set.missing().is_some() && !is_forgotten(set))
}

fn is_forgotten(set: &FileSet) -> bool {
    set.files.last().is_some_and(|last| last.is_forgotten)
}

/// The member that keeps the set of this job from going on, because it has failed, its outcome is unknown, or its
/// replacement needs an approval.
pub(crate) fn member_in_the_way(job: &Job, conditions: &Conditions) -> Option<uuid::Uuid> {
    let set = conditions.set.as_ref().filter(|set| !set.is_member() && !is_forgotten(set))?;
    let file = set.missing().filter(|file| file.delivery_key != job.delivery_key)?;
    let needs_own_approval =
        file.status == Status::Queued && file.kept.awaits_approval && conditions.file_to_approve().is_none();
    let has_stopped = matches!(file.status, Status::Failed | Status::OutcomeUnknown);
    ((has_stopped && !matches!(job.status, Status::Canceled | Status::Stopped)) || needs_own_approval)
        .then_some(file.job)
}

/// The member of a begun set whose turn it is, while it is in the queue. Its explanation says what it waits for.
pub(super) fn queued_member(job: &Job, conditions: &Conditions) -> Option<uuid::Uuid> {
    let file = incomplete(conditions)
        .filter(|_| job.status == Status::Queued && conditions.file_to_approve().is_none())?
        .missing()?;
    (file.status == Status::Queued && file.delivery_key != job.delivery_key).then_some(file.job)
}

/// Says what the job is to its set, and how far the set has come.
pub(super) fn remark(conditions: &Conditions) -> Option<String> {
    let set = conditions.set.as_ref()?;
    let all = set.files.len();
    Some(if set.is_member() {
        let key = bounded(&set.files.last()?.delivery_key, NAME);
        format!("It is file {} of the set {key}, of which {}", set.place, set.progress())
    } else if set.missing().is_none() {
        format!("That is the last file of a set. All {all} files were delivered: {}.", names(set, |_| true))
    } else if is_forgotten(set) {
        format!("It is a set of {all} files, and a person has recorded that the partner has it.")
    } else {
        format!("It is a set, of which {}", set.progress())
    })
}

/// What the partner can be told of an incomplete set.
pub(super) fn to_the_partner(set: &FileSet) -> String {
    let lists = [
        ("Delivered", names(set, |status| status == Status::Completed)),
        ("May have arrived", names(set, |status| matches!(status, Status::Delivering | Status::OutcomeUnknown))),
        (
            "Not delivered",
            names(set, |status| !matches!(status, Status::Completed | Status::Delivering | Status::OutcomeUnknown)),
        ),
    ];
    let lists: Vec<_> = lists
        .iter()
        .filter(|(_, names)| !names.is_empty())
        .map(|(label, names)| format!("{label}: {names}."))
        .collect();
    format!("\"The set is not complete. {} {}\"", set.progress(), lists.join(" "))
}

fn names(set: &FileSet, wanted: impl Fn(Status) -> bool) -> String {
    let all: Vec<_> =
        set.files.iter().filter(|file| wanted(file.status)).map(|file| bounded(&file.kept.name, NAME)).collect();
    match all.split_at_checked(MOST_NAMED) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => all.join(", "),
    }
}
