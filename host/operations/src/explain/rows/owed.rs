//! The rows that a delivery owes, and what a person should do about them.

use waybill_rules::file_set::FileSet;
use waybill_rules::job::status::{FailureReason, Status};
use waybill_rules::rows::{KeyedQuery, RowsWait};
use waybill_rules::verbs::Refusal;
use waybill_store::owed::problems::FileState;
use waybill_store::rows::of_job::{FateOfRows, OwedByDelivery, RowsOfJob};
use waybill_store::rows::owed::WhyOwed;

use crate::action::{Action, Outcome};
use crate::explain::Record;
use crate::explain::file_set::REFUSED_MANIFEST;
use crate::explain::partly_accepted;
use crate::explain::partner_side::AnswerKind;
use crate::explain::step::Step;
use crate::row_words;
use crate::words::{counted, grouped};

impl Record {
    /// True if the ledger filters already sent rows out of this job's file. It does not for a resend, which repeats the
    /// rows of another job and has none of its own.
    pub(crate) fn withholds_rows(&self) -> bool {
        self.conditions.keyed.queries.values().any(KeyedQuery::withholds) && self.conditions.resends.is_none()
    }

    pub(crate) fn holds_up(&self) -> bool {
        self.conditions.order.as_ref().is_some_and(|order| order.holds_up)
    }

    pub(crate) fn state_with_rows(&self) -> Option<FileState> {
        self.rows.as_ref().map(|_| self.family.facts().file_state())
    }

    /// True if its file did not deliver its rows, and none of them is owed any more.
    pub(crate) fn has_settled_rows(&self) -> bool {
        self.rows.as_ref().is_some_and(|rows| match self.state_with_rows() {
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

    /// True if the partner has refused this last file of a set, which leaves the rows in its other files unconfirmed.
    pub(crate) fn is_refused_manifest(&self) -> bool {
        self.job.status == Status::Completed
            && self.withholds_rows()
            && self.rows.as_ref().is_some_and(|rows| rows.has_unconfirmed_rows)
    }

    /// True of a delivered file or whole set whose rows still count as sent by it, and to which the partner has not objected.
    pub fn can_resend_rows(&self) -> bool {
        let has_objected = self.partner.answer.as_ref().is_some_and(|answer| answer.kind.is_against());
        let has_rows = |rows: &RowsOfJob| {
            rows.fate == FateOfRows::Arrived
                && (self.conditions.set.is_some() || rows.queries.iter().any(|one| one.withholds_taken))
        };
        self.job.status == Status::Completed
            && self.withholds_rows()
            && self.rows.as_ref().is_some_and(has_rows)
            && self.conditions.pieces.is_none()
            && !self.conditions.set.as_ref().is_some_and(FileSet::is_member)
            && !(has_objected || self.partner.is_partly_accepted())
    }

    /// True if the partner's answer accepts the whole file.
    pub fn is_accepted(&self) -> bool {
        self.partner.answer.as_ref().is_some_and(|answer| answer.kind == AnswerKind::Accepted)
    }

    pub(crate) fn was_accepted(&self) -> bool {
        self.partner.standing.as_ref().is_some_and(|standing| standing.was_accepted)
    }

    /// The action that makes the rows which the partner has refused owed again, if they still count as sent.
    pub(crate) fn action_to_send_refused_rows(&self) -> Option<Action> {
        let (job, destination) = ((&self.job).into(), self.job.destination);
        let standing = self.partner.standing.as_ref();
        let has_rows = self.rows.iter().flat_map(|rows| &rows.queries).any(|one| one.withholds_taken);
        match self
            .state_with_rows()
            .filter(|_| self.withholds_rows() && has_rows && self.job.status == Status::Completed)?
        {
            // A refusal is known a moment before a check records it as a contradiction.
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

    /// What needs attention although the partner has the file and has said nothing against it: they have accepted rows
    /// after a person decided to send them again.
    fn contradiction_by_acceptance(&self) -> Option<&str> {
        let problem = self.problem.as_ref().filter(|problem| problem.job == Some(self.job.id))?;
        let has_objected = self.partner.answer.as_ref()?.kind.is_against()
            || self.partner.standing.as_ref().is_some_and(|one| one.is_disputed || one.counts_disagree);
        problem.contradiction.as_deref().filter(|_| self.job.status == Status::Completed && !has_objected)
    }

    /// The owed rows that the query no longer returns, and that later runs would find if it did.
    pub(crate) fn rows_that_may_return(&self) -> u64 {
        let rows = self.rows.as_ref().filter(|rows| !rows.depends_on_period);
        rows.and_then(|rows| rows.owed.counts.get(&WhyOwed::Missing)).copied().unwrap_or_default()
    }

    /// True if closing the job's problem would send rows or drop them, without anybody having decided that.
    pub(crate) fn has_undecided_rows(&self) -> bool {
        let has_failed = matches!(self.state_with_rows(), Some(FileState::Failed | FileState::Rejected));
        self.action_to_send_refused_rows().is_some()
            || self.keeps_rows_of_piece()
            || (has_failed && self.withholds_rows() && self.stops_its_set())
            || self.state_with_rows() == Some(FileState::RowsOwed)
            || (has_failed
                && self.withholds_rows()
                && self.rows.as_ref().is_some_and(|rows| !rows.owed.counts.is_empty() || !rows.owed.is_known))
    }
}

/// These sentences also go into mails, so they have no key of a row.
pub fn owed_by_delivery(owed: &OwedByDelivery) -> Vec<String> {
    let dropped = (owed.dropped > 0).then(|| {
        format!(
            "The builder reported writing {} fewer than the query gave it. The ledger still counts them all as sent.",
            counted(owed.dropped, "row")
        )
    });
    row_words::owed(&owed.counts).into_iter().chain(dropped).chain(row_words::withdrawn(owed.withdrawn)).collect()
}

pub(super) fn notes(record: &Record, rows: &RowsOfJob) -> Vec<String> {
    let mut notes =
        Vec::from_iter(row_words::sums(&rows.sums, record.standing()).map(|sums| format!("Total: {sums}.")));
    notes.extend(rows.queries.iter().filter(|one| one.gone > 0).map(|one| {
        format!(
            "The query{} no longer returns {} of this file's rows, but the file still contains them.",
            super::query_name(rows, one),
            grouped(one.gone)
        )
    }));
    if let left @ 1.. = rows.queries.iter().map(|one| one.left_owed).sum::<u64>() {
        // The next note has the exact reasons if this delivery still owes those rows.
        let is_explained = rows.owed.counts.values().sum::<u64>() == left && rows.owed.surplus == 0;
        let why = if is_explained {
            ""
        } else {
            " That happens when a row is invalid, on hold, older than the query's lookback, or over the max_rows limit."
        };
        notes.push(format!(
            "{} {} left out of this file.{why}",
            counted(left, "row"),
            if left == 1 { "was" } else { "were" }
        ));
    }
    notes.extend(owed_by_delivery(&rows.owed));
    notes.extend(
        rows.owed
            .counts
            .contains_key(&WhyOwed::Bad)
            .then(|| "`waybill row owed` lists the invalid rows and their errors.".to_owned()),
    );
    notes
}

/// The step after the partner has refused a whole file.
pub(super) fn step_to_send_rows_again(record: &Record) -> Option<Step> {
    let action = record.action_to_send_refused_rows().filter(|action| matches!(action, Action::ReleaseRows { .. }))?;
    if record.rows.as_ref().is_some_and(|rows| rows.is_before_loss) {
        return Some(Step::elsewhere(
            "Its rows may have been resent during the period lost in a database restore. Ask the partner which rows \
             are missing, and resend those by key. Once those are delivered, give this job up and write off the rest.",
        ));
    }
    if record.was_accepted() {
        return Some(Step::new(action, crate::standing::ACCEPTED_THEN_REFUSED));
    }
    Some(Step::new(action, "Correct the data, then retry this file's rows. They go into the next file."))
}

/// The step to recommend if it depends on the owed rows, and not on the file.
pub(in crate::explain) fn step(record: &Record) -> Option<Step> {
    if let Some(why) = record.contradiction_by_acceptance() {
        if record.refusal() == Some(Refusal::SomeRows) {
            let advice = format!(
                "{why} They have also refused or returned rows. Correct those in your database and retry them, before \
                 you give this job up."
            );
            return Some(Step::new(Action::Retry((&record.job).into()), &advice));
        }
        let resend = if record.withholds_rows() { ", and resend by key only the rows that they lack" } else { "" };
        let advice = format!(
            "{why} Ask the partner what they have processed{resend}. Then give this job up, which sends nothing."
        );
        return Some(Step::new(Action::Dismiss((&record.job).into()), &advice));
    }
    let (rows, job) = (record.rows.as_ref()?, &record.job);
    if job.status == Status::Queued && record.conditions.keyed.waits.is_some_and(RowsWait::is_question) {
        let action = Action::AnswerQuestion { tenant: job.tenant, destination: job.destination };
        return Some(Step::new(
            action,
            "Answer the question about the ledger. The partner's details show what changed.",
        ));
    }
    if record.is_refused_manifest() {
        let (attempt, to) = (job.attempt, Outcome::NotDelivered);
        return Some(Step::new(Action::Correct { job: job.into(), attempt, to, is_refused: true }, REFUSED_MANIFEST));
    }
    if let Some(step) = step_of_piece(record) {
        return Some(step);
    }
    // A bank's return can come after the job's history was purged. Its row can be sent again without that history.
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
            "The same file went to the partner in the delivery “{copy}”, which they have not refused. Send none of \
             its rows again. Once they have accepted that copy, give this one up."
        );
        let is_open = record.problem.as_ref().is_some_and(|problem| problem.can_be_dismissed);
        return is_open.then(|| Step::new(Action::Dismiss(job.into()), &text));
    }
    // A replacement would contain none of this job's rows.
    let is_overtaken = !(rows.owed.counts.is_empty()
        || has(WhyOwed::Due)
        || has(WhyOwed::Bad)
        || rows.depends_on_period
        || record.holds_up());
    match record.state_with_rows()? {
        FileState::RowsToFollow | FileState::Rejected
            if record.was_not_approved() && has(WhyOwed::OnItsWay) && !has(WhyOwed::Due) && !has(WhyOwed::Held) =>
        {
            return Some(Step::elsewhere("These rows are now in a later file. Review and approve that file."));
        }
        FileState::Rejected if record.was_not_approved() && has(WhyOwed::Held) => {}
        FileState::RowsToFollow if !record.holds_up() && record.conditions.keyed.are_in_pieces() => {
            return Some(Step::new(
                Action::RunNow { tenant: job.tenant, destination: job.destination },
                "Wait for the next file, or send one now. A row waits while another row of its piece needs a decision. \
                 Do not send its rows another way: they would arrive twice.",
            ));
        }
        FileState::RowsToFollow if !record.holds_up() => {
            return Some(Step::new(
                Action::RunNow { tenant: job.tenant, destination: job.destination },
                "Wait for the next file, or send one now. Do not send its rows another way: they would arrive twice.",
            ));
        }
        FileState::Failed | FileState::Rejected if is_overtaken && has(WhyOwed::OnItsWay) => {
            return Some(Step::elsewhere("These rows are now in a later file. Wait for its outcome."));
        }
        FileState::Failed | FileState::Rejected if is_overtaken => {}
        FileState::RowsOwed => {}
        FileState::Contradicted if is_released && record.is_refused() && job.status == Status::Completed => {
            return Some(Step::new(
                Action::Dismiss(job.into()),
                "Each row of this file has been retried or written off. Correct the data of the retried ones, and give \
                 this file up.",
            ));
        }
        _ => return step_to_send_rows_again(record),
    }
    Some(if has(WhyOwed::Bad) && !(has(WhyOwed::Held) && record.was_not_approved()) {
        Step::new(
            list,
            "Correct the invalid rows in your database, and they go into the next file. If the partner has no \
             schedule, create a job to send them.",
        )
    } else if has(WhyOwed::Held) && record.was_not_approved() {
        Step::new(
            Action::Retry(job.into()),
            "Correct the data, then retry. The file is rebuilt with the rows that are on hold, and needs a new \
             approval.",
        )
    } else if has(WhyOwed::Held) && record.conditions.keyed.filtered_queries() > 1 {
        Step::new(
            give_up,
            "Correct the rows that are on hold in your database. They may belong together, so all of them wait until \
             you choose whether to send them or write them off.",
        )
    } else if has(WhyOwed::Held) && record.conditions.keyed.are_in_pieces() {
        Step::new(
            give_up,
            "Correct the rows that are on hold in your database. Then choose whether to send them or write them off, \
             because the rows of a piece wait for each other until all have changed.",
        )
    } else if has(WhyOwed::Held) {
        Step::new(
            give_up,
            "Correct the rows that are on hold in your database. Each goes into the next file once its values \
             change. Then choose whether to send the rest unchanged or write them off.",
        )
    } else if has(WhyOwed::Late) {
        Step::new(
            list,
            "These rows are older than the query's lookback, so no run will pick them up. Use the partner's balance \
             to send them or write them off.",
        )
    } else if has(WhyOwed::Unsure) {
        Step::new(
            list,
            "The partner may already have these rows. Ask them, and resend the missing rows by key. Once those are \
             delivered, give this job up and write off the rest.",
        )
    } else if has(WhyOwed::Missing) && rows.has_purged_rows && !rows.depends_on_period {
        Step::new(
            give_up,
            "If the partner still needs the missing rows, give those rows a recent timestamp in your database. Do \
             not extend the query's lookback: older rows were purged from the ledger and would be sent twice. If \
             they were canceled or put on hold, give up with `--rows owed`, so that they are sent if they come back.",
        )
    } else if record.rows_that_may_return() > 0 {
        Step::new(give_up, row_words::ADVICE_ON_MISSING_ROWS)
    } else if has(WhyOwed::Missing) {
        Step::new(
            give_up,
            "If the partner still needs the missing rows, make the query return them again, and they go into the \
             next file. Write them off only if they must never be sent.",
        )
    } else {
        Step::new(
            give_up,
            "Compare the file with your database, and resend any missing rows by key. Once those are \
             delivered, write off the difference. If the builder combines rows on purpose, set merges_rows = true under [builder] in \
             partner.toml.",
        )
    })
}

/// What to do about a failed piece that a plain retry cannot help.
fn step_of_piece(record: &Record) -> Option<Step> {
    let advice = if record.job.failure_reason == Some(FailureReason::FinalNameOccupied) {
        "The file name is already in use, which happens when a piece's rows are added or changed after its file was \
         sent. Notify the partner another way, then give this piece up and write off its rows. If they accept a \
         second file, add {key} to the name template, then give the piece up and keep its rows owed. Also keep them \
         owed if the conflicting file was not yours and is gone."
    } else if record.conditions.replacement_has_file {
        return None;
    } else {
        "This file can no longer be sent. Give it up and keep its rows owed, so that the next run includes them."
    };
    record
        .keeps_rows_of_piece()
        .then(|| Step::new(Action::GiveUp { job: (&record.job).into(), has_rows: true }, advice))
}
