//! What is known of a delivery before a person decides about it.

use uuid::Uuid;

use super::closing::Refusal;
use super::plan::{Effect, Step};
use super::rows::Rows;
use crate::job::status::Status;
use crate::status::delivery::FileState;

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
    /// It is a run, and one of its pieces needs a person.
    pub has_troubled_pieces: bool,
    /// It is one file of a set that is incomplete, and can still be completed.
    pub is_member_of_open_set: bool,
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
    /// The retried rows that [`Self::first_group`] has left out.
    pub retried_in_other_group: Rows,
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
    pub replacing: Replacing,
    /// A replacement would send the same bytes.
    pub is_kept: bool,
    /// It was refused or canceled while it awaited an approval, so a retry must build it again.
    pub was_not_approved: bool,
    pub refusal: Option<Refusal>,
    /// The partner has refused the whole file. Unlike `refusal`, this needs no ledger.
    pub is_refused_by_partner: bool,
    /// The partner accepted the file before it refused it whole, and so may have processed some of it.
    pub was_accepted: bool,
    /// It is a piece whose name every later file with its rows would need too.
    pub has_fixed_name: bool,
    /// Nothing of it can be sent, blocks other jobs or is owed, but it has an open problem that needs a person.
    pub is_only_a_problem: bool,
    /// Each row is sent once, or when it changes.
    pub has_ledger: bool,
    /// What is in the file, if that is known.
    pub contents: Rows,
    pub rows: Stakes,
    pub settling: Settling,
    pub marking: Marking,
    pub ending: Ending,
}

/// The facts that decide whether all rows of a delivered file may be marked to be sent again.
#[derive(Debug, Clone, Copy, Default)]
pub struct Marking {
    /// A changed reader has read an answer differently, and nobody has reviewed that.
    pub is_read_differently: bool,
    /// If the partner has accepted a part of the file: how many accepted rows their answers count.
    pub accepted_rows: Option<u64>,
    /// The partner has refused this file, but not another copy of it.
    pub has_unrefused_copy: bool,
}

/// The facts about one job that decide which outcome a person can record for it.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Settling {
    pub status: Option<Status>,
    pub attempt: Option<Uuid>,
    /// A restore may have erased the attempt that delivered its file.
    pub may_lack_attempts: bool,
    /// It has passed cutoff 2.
    pub was_authorized: bool,
    pub may_have_published: bool,
    pub is_corrected: bool,
    /// It is a retry, and another retry counts as the key's delivery.
    pub has_other_retry: bool,
}

/// What else decides whether and how a file's delivery can end.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Ending {
    /// The state of its delivery, if that has rows in a ledger.
    pub state: Option<FileState>,
    pub awaits_approval: bool,
    /// It repeats the file of another delivery.
    pub is_resend: bool,
    /// It is being sent, or its outcome is not settled.
    pub may_have_arrived: bool,
    /// A restore or failover may have lost a part of its history.
    pub is_in_recovery_mode: bool,
    /// Its rows may have been sent again in the time that a restore has lost.
    pub is_before_loss: bool,
    pub is_purged: bool,
    /// Recovery mode blocks it, or its key, until a person says whether the partner has its file.
    pub awaits_recovery: bool,
    /// The partner has accepted a part of this very job's file.
    pub is_partly_accepted: bool,
    /// It is the last file of a set, and the partner's refusal of it leaves the rows in the other files unconfirmed.
    pub is_refused_manifest: bool,
    /// A build has read all its rows.
    pub are_rows_known: bool,
    /// Closing its problem would send or drop rows.
    pub has_undecided_rows: bool,
    pub has_withdrawn_rows: bool,
    /// It owes rows that the query no longer returns, and that later runs would find if it did.
    pub has_rows_that_may_return: bool,
}

/// The facts about a file's delivery key that a replacement depends on.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Replacing {
    /// The key's first job, which every replacement names.
    pub original: Uuid,
    /// The state of that job allows a replacement.
    pub accepts_retry: bool,
    /// A replacement is under way, has delivered the file or may have, or has found it at the partner.
    pub has_active_retry: bool,
    pub has_unknown_job: bool,
    /// The partner has accepted a part of the file of one of its jobs.
    pub is_partly_accepted: bool,
    /// It is a failed job that is not a piece.
    pub is_single_failure: bool,
    /// It is a run that has built its pieces, and so has no file.
    pub has_only_pieces: bool,
    /// It is a resend, and a later resend has delivered the same file.
    pub is_superseded: bool,
    /// It is the first copy of a file, and a resend has arrived or may still arrive, and is not refused.
    pub has_later_copy: bool,
    /// It must be the bytes that were built before, as for a resend, a piece and the files of a set.
    pub cannot_be_built: bool,
    /// Later jobs have passed it, its set has ended, or its file is gone.
    pub is_barred: bool,
    /// The same, if a stored file is not used.
    pub is_barred_if_rebuilt: bool,
    /// The file may have arrived, a newer one has its name, or the delivery was canceled or is too late.
    pub has_risk: bool,
    /// What the last check found under its name. It is `None` for a file that a person has adopted, and for the occupied
    /// name of a file of a set, which its replacement checks again.
    pub found: Option<FoundFile>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FoundFile {
    Ours,
    PossiblyOurs,
    Another,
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
    /// Those of the due and carried rows that a person has marked to be sent again.
    pub retried: Rows,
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
}

impl File {
    pub(super) fn step(&self, effect: Effect, rows: Rows) -> Step {
        Step { effect, subject: self.job, name: self.name.clone(), rows, closing: None }
    }
}
