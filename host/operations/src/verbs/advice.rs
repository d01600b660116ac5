//! Checks a job's recommended action against the plan of its verb. A retry is recommended only if its plan sends
//! something.

use waybill_rules::file_set::FileSet;
use waybill_rules::job::status::Status;
use waybill_rules::verbs::{self, Arrival, Obstacle};
use waybill_store::Pool;

use super::wording;
use crate::action::{Action, JobRef};
use crate::error::OperationError;
use crate::explain::{Reach, Recommendation, Story};
use crate::standing::ACCEPTED_THEN_REFUSED;
use crate::{command_line, jobs, rows};

const ALL_DUPLICATES: &str = "The partner calls this a duplicate, so ask whether they have processed it before. If they \
    have, give it up and write off its rows. Retry only if they have not.";
const SOME_DUPLICATES: &str = "The partner calls some of the refused rows duplicates, so ask whether they have processed \
    those before, and give up any that they have. Correct the other rows in your database, then retry only those.";

const fn is_retry(action: &Action) -> bool {
    matches!(
        action,
        Action::Retry(_)
            | Action::ReleaseRows { .. }
            | Action::ReleaseRefusedRows { .. }
            | Action::Replace { is_unknown: false, .. }
    )
}

/// The explanation of a job, with advice that agrees with what the verb would do.
pub async fn explain(pool: &Pool, job: JobRef) -> Result<Story, OperationError> {
    let record = jobs::record(pool, job).await?;
    let mut story = Story::of(&record);
    story.add_requests(pool, &record).await?;
    let awaited = record.conditions.set.as_ref().and_then(FileSet::missing);
    let unknown =
        awaited.filter(|file| file.status == Status::OutcomeUnknown && file.delivery_key != record.job.delivery_key);
    if let Some(file) = unknown.filter(|_| record.job.status == Status::Failed && !record.held) {
        let advice = "Another file of this set may have arrived. Settle its outcome first.";
        story.recommended =
            Some(Recommendation::new(&record, advice, Some(Action::Explain(JobRef { id: file.job, ..job }))));
        (story.dismissal, story.way_out) = (None, None);
        return Ok(story);
    }
    let advised = story.recommended.as_ref().and_then(|one| one.action.clone());
    let advises_retry = advised.as_ref().is_some_and(is_retry);
    let advises_end_in_set = record.conditions.set.is_some()
        && matches!(advised, Some(Action::Dismiss(named) | Action::GiveUp { job: named, .. }) if named.id == job.id);
    if record.held || !(advises_retry || advises_end_in_set || record.has_files_beneath()) {
        return Ok(story);
    }
    let facts = Box::pin(record.facts(pool, Reach::Advice)).await?;
    let is_about_beneath = facts.is_run || !facts.refused().is_empty();
    let is_read_differently = story.standing.as_ref().is_some_and(|one| one.answer_with_differences.is_some());
    // Refusals in several files of a set can only be given up together.
    let needs_whole_set = facts.has_refused_siblings && facts.named.arrival == Arrival::Delivered;
    let whole_set = record.conditions.set.as_ref().filter(|_| needs_whole_set).map(|set| JobRef { id: set.job, ..job });
    let ended = whole_set.unwrap_or(job);
    let give_up = Action::GiveUp { job: ended, has_rows: facts.named.has_ledger || whole_set.is_some() };
    if whole_set.is_some() {
        let command = command_line::command(&give_up).replace(command_line::ANY_ROWS_DECISION, "written-off");
        (story.dismissal, story.way_out) = (Some(command), Some(give_up.clone()));
    }
    let retry = verbs::retry(&facts, false);
    let duplicates = match &retry {
        Ok(plan) => Some((rows::duplicates_in(pool, plan).await?, plan.sent.count)).filter(|(count, _)| *count > 0),
        Err(_) => None,
    };
    match retry {
        _ if advises_end_in_set && whole_set.is_some() => {
            let (advice, action) = if facts.is_retired {
                (wording::obstacle(Obstacle::Retired), give_up.clone())
            } else {
                let advice = "The partner has refused rows in other files of this set. Correct their data, and retry the set. After that, this file can be given up.";
                (advice, Action::Retry(ended))
            };
            story.recommended = Some(Recommendation::new(&record, advice, Some(action)));
        }
        _ if advises_end_in_set && !record.has_files_beneath() => {}
        Ok(plan) if !advises_retry && is_about_beneath && !is_read_differently => {
            let advice = "Fix the cause, then retry the delivery. That sends what was refused or not delivered in any of its files, and nothing else.";
            let advice = if plan.once_accepted.is_empty() { advice } else { ACCEPTED_THEN_REFUSED };
            story.recommended = Some(Recommendation::new(&record, advice, Some(Action::Retry(job))));
            story.way_out = Some(give_up.clone());
        }
        Err(why) if advises_retry => {
            story.next.retain(|step| !step.action.as_ref().is_some_and(is_retry));
            let advice = match why {
                Obstacle::Delivered => {
                    "The refused rows cannot be retried safely. Ask the partner which rows are missing, resend \
                     those by key, and give up this job."
                }
                _ => wording::obstacle(why),
            };
            let ends = matches!(why, Obstacle::Retired | Obstacle::NameUsed);
            story.recommended = Some(Recommendation::new(&record, advice, ends.then(|| give_up.clone())));
        }
        Ok(_) | Err(_) => {}
    }
    let is_retry_advised = story.recommended.as_ref().and_then(|one| one.action.as_ref()).is_some_and(is_retry);
    if let Some((duplicates, sent)) = duplicates.filter(|_| is_retry_advised) {
        let advice = if duplicates >= sent { ALL_DUPLICATES } else { SOME_DUPLICATES };
        story.recommended = Some(Recommendation::new(&record, advice, None));
    }
    // A set cannot be given up while its last file may have arrived. Giving it up decides about refused rows only if
    // the set is complete.
    let last = record.conditions.set.as_ref().and_then(|set| set.files.last());
    let is_unknown = last.is_some_and(|last| last.status == Status::OutcomeUnknown && last.job == ended.id);
    let is_incomplete = whole_set.is_some() && last.is_some_and(|last| last.status != Status::Completed);
    if (is_unknown || is_incomplete) && story.way_out.as_ref() == Some(&give_up) {
        (story.dismissal, story.way_out) = (None, None);
    }
    if is_incomplete && story.recommended.as_ref().is_some_and(|one| one.action == Some(give_up)) {
        let advice = if is_unknown {
            "First settle whether the last file of its set has arrived."
        } else {
            "Rows were refused in several files of this incomplete set. To send them again, resume the partner and \
             retry each file. To write them off, give up the whole set twice: first for its unsent rows and, once \
             none of those is owed, for the refused rows."
        };
        story.recommended = Some(Recommendation::new(&record, advice, is_unknown.then_some(Action::Explain(ended))));
    }
    Ok(story)
}
