//! The rows that a delivery owes.

use waybill_rules::file_set::FileSet;
use waybill_rules::job::status::Status;
use waybill_rules::rows::KeyedQuery;
use waybill_rules::verbs::Refusal;
use waybill_store::answers::summaries::Standing;
use waybill_store::attention::problems::FileState;
use waybill_store::rows::of_job::{FateOfRows, OwedByDelivery, RowsOfJob};
use waybill_store::rows::owed::WhyOwed;

use crate::explain::Record;
use crate::explain::partner_side::AnswerKind;
use crate::text::row_words;
use crate::text::words::{counted, grouped};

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

    /// What the partner has refused, if those rows still count as sent and the delivery's state is about them.
    pub(crate) fn refusal_of_rows(&self) -> Option<Refusal> {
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
                Some(Refusal::WholeFile)
            }
            FileState::RowsRefused if standing.is_some_and(|one| one.has_rows_to_release) => Some(Refusal::SomeRows),
            _ => None,
        }
    }

    /// What needs attention although the partner has the file and has said nothing against it: they have accepted rows
    /// after a person decided to send them again.
    pub(crate) fn contradiction_by_acceptance(&self) -> Option<&str> {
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
        self.refusal_of_rows().is_some()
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

pub fn note_on_total(rows: &RowsOfJob, standing: Option<&Standing>) -> Option<String> {
    row_words::sums(&rows.sums, standing).map(|sums| format!("Total: {sums}."))
}

pub(super) fn notes(record: &Record, rows: &RowsOfJob) -> Vec<String> {
    let mut notes = Vec::from_iter(note_on_total(rows, record.standing()));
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
    notes
}
