//! What a set of files adds to the explanation of a job.
//!
//! The state of a set's own job covers only its last file. So its explanation begins with how many files the partner
//! has, and gives the advice for the first file that is disputed or missing.

use waybill_rules::file_set::FileSet;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::policy::Conditions;
use waybill_store::attention::problems::ProblemOfDelivery;

use super::Record;
use super::alert::is_about_changed_file;
use crate::text::words::quoted;

/// The most characters of a name or a key.
const NAME: usize = 200;
/// The most files that a sentence names.
const MOST_NAMED: usize = 10;

pub(super) const PARTLY_DELIVERED: &str = "The partner may have only part of the set. Ask whether they process or \
     discard those files, and then give the set up. Do not create a new job before that.";

pub(super) const CANNOT_BE_COMPLETED: &str = "Ask the partner to discard the files that have arrived, and give this set up. Only then create a new job. If the query has a `row_key`, first resend the rows of the discarded files.";

/// The same for a set with a ledger, where a new job leaves out the rows that have arrived.
pub(super) const REST_CAN_FOLLOW: &str = "This set cannot be completed. Ask the partner whether they process or \
     discard the files that have arrived. Then give the set up, with only the other rows owed, or with all rows owed.";

/// The advice if the partner has refused the last file of a set with a ledger, and that file has no rows.
pub(crate) const REFUSED_MANIFEST: &str = "The partner refused the last file of this set, so they may have discarded \
     all its rows. Settle that file as not delivered. You can then retry it, or give the set up and send its rows again.";

/// The member that the job of a set waits for, and whose notes and advice stand for the set's.
pub(super) fn awaited_member(record: &Record) -> Option<&Record> {
    record.member_in_the_way.as_deref().filter(|_| !(record.held || record.key_in_doubt() || record.is_purged()))
}

/// The awaited member, if a check found its delivered file gone, changed or back.
pub(super) fn disputed_member(record: &Record) -> Option<&Record> {
    awaited_member(record).filter(|member| member.problem.as_ref().is_some_and(is_about_changed_file))
}

/// The member whose delivered file one of these problems disputes, if the conditions are those of a set's own job.
pub(super) fn member_with_dispute(conditions: &Conditions, problems: &[ProblemOfDelivery]) -> Option<uuid::Uuid> {
    let (_, members) = conditions.set.as_ref().filter(|set| !set.is_member())?.files.split_last()?;
    let mut disputed = problems.iter().filter(|problem| is_about_changed_file(problem)).filter_map(|one| one.job);
    disputed.find(|job| members.iter().any(|member| member.job == *job))
}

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

/// The member that is to be sent next in a set that has begun, while it is in the queue. Its explanation says what it
/// waits for.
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
        let key = quoted(&set.files.last()?.delivery_key, NAME);
        match set.place {
            0 => format!("The set “{key}” was built again without this file."),
            place => format!("It is file {place} of the set “{key}”. {}", set.progress()),
        }
    } else if set.missing().is_none() {
        format!("That is the last file of a set. All {all} files were delivered: {}.", names(set, |_| true))
    } else if is_forgotten(set) {
        format!("It is a set of {all} files, and a person has recorded that the partner has it.")
    } else {
        format!("This delivery is a set of files. {}", set.progress())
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
    format!("The set is not complete. {} {}", set.progress(), lists.join(" "))
}

fn names(set: &FileSet, wanted: impl Fn(Status) -> bool) -> String {
    let all: Vec<_> =
        set.files.iter().filter(|file| wanted(file.status)).map(|file| quoted(&file.kept.name, NAME)).collect();
    match all.split_at_checked(MOST_NAMED) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => all.join(", "),
    }
}
