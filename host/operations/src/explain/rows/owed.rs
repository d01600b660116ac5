//! The rows that a delivery owes, and what a person should do about them.

use waybill_rules::job::status::{FailureReason, Status};
use waybill_rules::rows::{KeyedQuery, RowsWait};
use waybill_store::owed::problems::FileState;
use waybill_store::rows::of_job::{FateOfRows, OwedByDelivery, RowsOfJob};
use waybill_store::rows::owed::WhyOwed;

use crate::action::Action;
use crate::explain::Record;
use crate::explain::partly_accepted;
use crate::explain::partner_side::AnswerKind;
use crate::explain::step::Step;
use crate::row_words;
use crate::words::{counted, grouped};

impl Record {
    /// A resend repeats the rows of another job, and has none of its own.
    pub(crate) fn withholds_rows(&self) -> bool {
        self.conditions.keyed.queries.values().any(KeyedQuery::withholds) && self.conditions.resends.is_none()
    }

    pub(crate) fn holds_up(&self) -> bool {
        self.conditions.order.as_ref().is_some_and(|order| order.holds_up)
    }

    pub(crate) fn state_with_rows(&self) -> Option<FileState> {
        self.rows.as_ref().and_then(|rows| rows.owed.state)
    }

    /// True if its file did not bring its rows, and none of them is owed any more.
    pub(crate) fn has_settled_rows(&self) -> bool {
        self.rows.as_ref().is_some_and(|rows| match rows.owed.state {
            Some(FileState::Canceled | FileState::Dismissed) => {
                rows.fate == FateOfRows::Returned
                    && rows.owed.counts.is_empty()
                    && rows.owed.has_counted
                    && !self.holds_up()
            }
            state => state == Some(FileState::RowsSettled),
        })
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.partner.answer.as_ref().is_some_and(|answer| answer.kind == AnswerKind::Refused)
    }

    /// The action that makes the rows owed again which the partner has refused, if they still count as sent.
    pub(crate) fn release_of_refused(&self) -> Option<Action> {
        let (job, destination) = ((&self.job).into(), self.job.destination);
        let standing = self.partner.standing.as_ref();
        let has_rows = self.rows.iter().flat_map(|rows| &rows.queries).any(|one| one.withholds_taken);
        match self
            .state_with_rows()
            .filter(|_| self.withholds_rows() && has_rows && self.job.status == Status::Completed)?
        {
            // A refusal is known a moment before a look records it as a contradiction.
            FileState::Contradicted | FileState::Delivered
                if self.is_refused()
                    && !standing.is_some_and(|one| one.is_disputed)
                    && self.unrefused_copy.is_none() =>
            {
                Some(Action::ReleaseRows { job, destination })
            }
            FileState::RowsRefused if standing.is_some_and(|one| one.has_rows_to_release) => {
                Some(Action::ReleaseRefusedRows { job, destination })
            }
            _ => None,
        }
    }

    /// True if closing the job's problem would send rows or drop them, without anybody having said so.
    pub(crate) fn has_undecided_rows(&self) -> bool {
        let has_failed = matches!(self.state_with_rows(), Some(FileState::Failed | FileState::Rejected));
        self.release_of_refused().is_some()
            || self.keeps_rows_of_piece()
            || self.state_with_rows() == Some(FileState::RowsOwed)
            || (has_failed
                && self.withholds_rows()
                && self.rows.as_ref().is_some_and(|rows| !rows.owed.counts.is_empty() || !rows.owed.is_known))
    }
}

/// These sentences also go into mails, so they have no key of a row.
pub fn owed_by_delivery(owed: &OwedByDelivery) -> Vec<String> {
    let dropped = (owed.dropped > 0).then(|| {
        format!("Its builder reported {} fewer than it got, and all count as sent.", counted(owed.dropped, "row"))
    });
    row_words::owed(&owed.counts).into_iter().chain(dropped).collect()
}

pub(super) fn notes(rows: &RowsOfJob) -> Vec<String> {
    let mut notes = Vec::from_iter(row_words::sums(&rows.sums).map(|sums| format!("Its amounts add up to {sums}.")));
    notes.extend(rows.queries.iter().filter(|one| one.gone > 0).map(|one| {
        format!(
            "The query {} no longer returns {} of this file's rows. They leave with it all the same.",
            one.query,
            grouped(one.gone)
        )
    }));
    if let left @ 1.. = rows.queries.iter().map(|one| one.left_owed).sum::<u64>() {
        notes.push(format!("Its build left out {} as bad, held, late or past max_rows.", counted(left, "due row")));
    }
    notes.extend(owed_by_delivery(&rows.owed));
    notes.extend(
        rows.owed
            .counts
            .contains_key(&WhyOwed::Bad)
            .then(|| "`waybill row owed` names the bad rows by their keys.".to_owned()),
    );
    notes
}

/// The step after the partner has refused a whole file.
pub(super) fn release_step(record: &Record) -> Option<Step> {
    let action = record.release_of_refused().filter(|action| matches!(action, Action::ReleaseRows { .. }))?;
    if record.rows.as_ref().is_some_and(|rows| rows.is_before_loss) {
        return Some(Step::elsewhere(
            "Its rows may have left again in the time that a restore has lost. Ask the partner which they lack, and resend those by their keys. Then give this job up, and write the others off.",
        ));
    }
    Some(Step::new(
        action,
        "Correct the data, then retry the rows of this file. They go into the next file, and this problem closes when they have arrived.",
    ))
}

/// What to do, if the owed rows decide that and not the file.
pub(in crate::explain) fn step(record: &Record) -> Option<Step> {
    let (rows, job) = (record.rows.as_ref()?, &record.job);
    if job.status == Status::Queued && record.conditions.keyed.waits.is_some_and(RowsWait::is_question) {
        let action = Action::AnswerQuestion { tenant: job.tenant, destination: job.destination };
        return Some(Step::new(action, "Answer that question. The destination's details say what has changed."));
    }
    if let Some(step) = step_of_piece(record) {
        return Some(step);
    }
    // A return can come after the purge of the job's history, and its row can be released without that.
    if record.purged_at.is_some() && record.state_with_rows() == Some(FileState::RowsRefused) {
        return partly_accepted::remedy(job, &record.partner);
    }
    let has = |why| rows.owed.counts.contains_key(&why);
    let give_up = Action::GiveUp { job: job.into(), has_rows: true };
    let list = Action::ListOwedRows { tenant: job.tenant, destination: job.destination };
    let is_released = record.withholds_rows()
        && rows.queries.iter().any(|one| one.taken > 0)
        && !rows.queries.iter().any(|one| one.withholds_taken);
    if let Some(copy) = record.unrefused_copy.as_ref().filter(|_| record.is_refused() && !is_released) {
        let text = format!(
            "The same file went to the partner as {copy}, which they have not refused. Send none of its rows again. Once they have accepted that copy, give this one up."
        );
        let is_open = record.problem.as_ref().is_some_and(|problem| problem.can_be_dismissed);
        return is_open.then(|| Step::new(Action::Dismiss(job.into()), &text));
    }
    // A replacement would bring none of its rows.
    let is_overtaken = !(rows.owed.counts.is_empty()
        || has(WhyOwed::Due)
        || has(WhyOwed::Bad)
        || rows.depends_on_period
        || record.holds_up());
    match rows.owed.state? {
        FileState::RowsToFollow if record.was_not_approved() && has(WhyOwed::OnItsWay) && !has(WhyOwed::Due) => {
            return Some(Step::elsewhere("A later file has its rows. Review and approve that one."));
        }
        FileState::RowsToFollow if !record.holds_up() => {
            return Some(Step::new(
                Action::RunNow { tenant: job.tenant, destination: job.destination },
                "Wait for the next file, or send one now. Do not send its rows another way: they would arrive twice.",
            ));
        }
        FileState::Failed | FileState::Rejected if is_overtaken && has(WhyOwed::OnItsWay) => {
            return Some(Step::elsewhere("Wait until the later file with its rows is settled."));
        }
        FileState::Failed | FileState::Rejected if is_overtaken => {}
        FileState::RowsOwed => {}
        FileState::Contradicted if is_released && record.is_refused() && job.status == Status::Completed => {
            return Some(Step::new(
                Action::Dismiss(job.into()),
                "This file no longer keeps any row from leaving. Correct the data, and give this file up.",
            ));
        }
        _ => return release_step(record),
    }
    Some(if has(WhyOwed::Bad) {
        Step::new(
            list,
            "Correct the bad rows at the source. They then go into the next file, and this stays open until it is built. Without a schedule, create its job.",
        )
    } else if has(WhyOwed::Held) && record.was_not_approved() {
        Step::new(
            Action::Retry(job.into()),
            "Correct the data, then retry it. That builds the file again, with all its rows that are on hold, for a new approval.",
        )
    } else if has(WhyOwed::Held) {
        Step::new(
            give_up,
            "Correct the held rows at the source: each goes into the next file once its values have changed. Then say whether the others are owed as they are, or written off.",
        )
    } else if has(WhyOwed::Late) {
        Step::new(
            list,
            "A balance has found its rows further back than a run looks. Send them or write them off with the destination's balance.",
        )
    } else if has(WhyOwed::Unsure) {
        Step::new(
            list,
            "The partner may have these rows already. Ask them, resend by their keys those that they lack, and write the others off.",
        )
    } else if has(WhyOwed::Missing) && rows.has_purged_rows {
        Step::new(
            give_up,
            "If the partner must still get the missing rows, give them a recent time at the source. Do not let the query reach further back: a purge has forgotten older rows, which would leave again. Only if they were withdrawn, write them off.",
        )
    } else if has(WhyOwed::Missing) {
        Step::new(
            give_up,
            "If the partner must still get the missing rows, make the query return them again, and they go into the next file. Only if they were withdrawn, write them off.",
        )
    } else {
        Step::new(
            give_up,
            "Compare the file with the source, and resend the rows that it lacks by their keys. Then write the difference off. If the builder makes one row of several, set merges_rows = true under [builder] in partner.toml.",
        )
    })
}

/// What to do about a failed piece that a plain retry cannot help.
fn step_of_piece(record: &Record) -> Option<Step> {
    let advice = if record.job.failure_reason == Some(FailureReason::FinalNameOccupied) {
        "Its name is taken, as happens when rows of a value come or change after its file was sent. Tell the partner in another way, and give this piece up with its rows written off. If they accept a second file, add {key} to the name, and give it up with its rows owed. Its rows are owed too if the file in the way was not yours, and is gone."
    } else if record.conditions.replacement_has_file {
        return None;
    } else {
        "Its file can no longer be sent. Give it up with its rows owed, and the next run builds them anew."
    };
    record
        .keeps_rows_of_piece()
        .then(|| Step::new(Action::GiveUp { job: (&record.job).into(), has_rows: true }, advice))
}
