//! What is known of a delivery before a person decides about it.

use uuid::Uuid;

use super::plan::{Effect, Step};
use super::rows::Rows;

/// The job that a person has named, and the other files of its set or run that a decision may concern.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Delivery {
    pub named: File,
    /// The other files of its set, or the pieces of its run.
    pub beneath: Vec<File>,
    /// The run has further pieces to decide about, which one request cannot take.
    pub has_more: bool,
    pub is_run: bool,
    /// If it is one file of a set: the partner has also refused rows in another.
    pub has_refused_siblings: bool,
    /// It is an incomplete set that was given up, and rows that were refused in its delivered files still need a person.
    pub is_abandoned_with_refusals: bool,
    /// If it is an incomplete set: the files that the partner has.
    pub delivered_files: Vec<String>,
    pub is_retired: bool,
    /// A schedule is going to create a job whose query will read the owed rows again.
    pub has_next_run: bool,
    /// How many later jobs wait for it. `None` if it does not hold up their order.
    pub blocked_jobs: Option<u64>,
}

#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct File {
    pub job: Uuid,
    /// Its delivery key.
    pub name: String,
    pub arrival: Arrival,
    /// The outcome of this very job, if it has one: true for delivered.
    pub recorded_outcome: Option<bool>,
    /// The job that a replacement would replace, if there can be one.
    pub replaceable: Option<Uuid>,
    /// A replacement would send the same bytes.
    pub is_kept: bool,
    /// It was refused or canceled while it awaited an approval, so a retry must build it again.
    pub was_not_approved: bool,
    pub refusal: Option<Refusal>,
    /// The partner has refused the whole file. Unlike `refusal`, this needs no ledger.
    pub is_refused_by_partner: bool,
    /// The partner accepted the file before it refused it whole, and so may have processed some of it.
    pub was_accepted: bool,
    /// Its refused rows may have been sent again in the time that a restore has lost.
    pub is_before_loss: bool,
    /// It is a piece whose name every later file with its rows would need too.
    pub has_fixed_name: bool,
    /// Nothing of it can be sent, blocks other jobs or is owed, but it has an open problem that needs a person.
    pub is_only_a_problem: bool,
    /// Each row is sent once, or when it changes.
    pub has_ledger: bool,
    /// The file itself needs no attention, but some of its rows do.
    pub has_only_stuck_rows: bool,
    /// What is in the file, if that is known.
    pub contents: Rows,
    pub rows: Stakes,
}

/// The state of a file's delivery key, with all its jobs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Arrival {
    UnderWay,
    #[default]
    Unknown,
    Delivered,
    NotDelivered,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    WholeFile,
    SomeRows,
}

/// The rows that the partner lacks, or may lack. Accepted and written-off rows are in none of these groups.
#[derive(Debug, Clone, Default)]
pub struct Stakes {
    pub refused: Rows,
    /// They are in its waiting file, or would go into the next one.
    pub due: Rows,
    pub held: Rows,
    /// They are invalid, missing or late.
    pub stuck: Rows,
    /// A later file has taken them.
    pub carried: Rows,
    /// They are in the delivered files of an incomplete set, so the partner may or may not have processed them.
    pub unconfirmed: Rows,
}

impl Delivery {
    pub fn files(&self) -> impl Iterator<Item = &File> {
        self.beneath.iter().chain([&self.named])
    }

    pub fn refused(&self) -> Rows {
        self.files().map(|file| file.rows.refused.clone()).sum()
    }

    /// True of an abandoned set whose unsent rows are all settled. Those come first, so that one decision never covers both kinds.
    pub fn has_only_refusals_left(&self) -> bool {
        self.is_abandoned_with_refusals && self.blocked_jobs.is_none() && self.named.at_stake().is_empty()
    }

    /// The rows that are affected if the named file or set is given up.
    pub fn at_stake(&self) -> Rows {
        let is_about_refusals =
            (!self.is_run && self.named.arrival == Arrival::Delivered) || self.has_only_refusals_left();
        Some(self.refused())
            .filter(|rows| is_about_refusals && !rows.is_empty())
            .unwrap_or_else(|| self.named.at_stake())
    }
}

impl File {
    pub(super) fn at_stake(&self) -> Rows {
        let Stakes { refused, due, held, stuck, carried, unconfirmed: _ } = self.rows.clone();
        if !refused.is_empty() {
            refused
        } else if self.has_only_stuck_rows {
            [held, stuck].into_iter().sum()
        } else {
            [due, held, stuck, carried].into_iter().sum()
        }
    }

    pub(super) fn retried(&self) -> Rows {
        [&self.rows.due, &self.rows.carried].into_iter().filter(|_| self.arrival == Arrival::Delivered).cloned().sum()
    }

    pub(super) fn needs_decision(&self) -> bool {
        matches!(self.arrival, Arrival::Unknown | Arrival::NotDelivered)
            || self.has_only_stuck_rows
            || !self.rows.refused.is_empty()
    }

    pub(super) fn step(&self, effect: Effect, rows: Rows) -> Step {
        Step { effect, subject: self.job, name: self.name.clone(), rows }
    }
}
