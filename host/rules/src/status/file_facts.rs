//! The facts about a delivery's file or set and its rows, and the state that follows from them.
//!
//! `sql/states/facts.sql` reads the facts. `sql/states/codes.sql` repeats the rule for guards and lists, so change both together.

use serde::{Deserialize, Serialize};

use super::delivery::FileState;
use crate::job::status::Status;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct FileFacts {
    #[serde(flatten)]
    pub progress: Progress,
    pub objection: Option<Objection>,
    /// A person has said that nobody needs to act on it.
    pub is_given_up: bool,
    /// It has missed its deadline.
    pub is_late: bool,
    #[serde(default)]
    pub rows: RowFacts,
    /// It is a failed piece whose rows its run will send in another.
    #[serde(default)]
    pub run_sends_rows: bool,
    /// It is a run, and rows of its pieces must still go into another file.
    #[serde(default)]
    pub pieces_owe_rows: bool,
}

/// How far the delivery has come. A set has come as far as its first file that has not arrived.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(tag = "progress", rename_all = "snake_case")]
pub enum Progress {
    UnderWay {
        is_queued: bool,
        /// A person has retried it, and its problem is still open.
        is_manual_retry: bool,
    },
    #[default]
    Unknown,
    Delivered,
    /// The query returned no rows, and the destination wants no empty file.
    Empty {
        replaces_file_with_rows: bool,
    },
    Unsent(Unsent),
}

/// A delivery whose latest job has ended without delivering its file.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Unsent {
    pub ending: Ending,
    /// It was divided into pieces.
    pub is_run: bool,
    /// The delivery is still owed: nobody has canceled it since a person last created a job for it.
    pub is_owed: bool,
    /// A member of its set has reached the partner, or may have.
    pub set_has_begun: bool,
    /// It is a resend, and a later resend has delivered the same file.
    pub is_superseded: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ending {
    Failed,
    /// It has failed, and an automatic retry will replace it or may still do so.
    AwaitsAutomaticRetry,
    Rejected,
    /// It is a run that has ended without some of its pieces.
    PiecesMissing,
    RefusedByApprover,
    Canceled,
}

/// What speaks against a delivery, and has not been dismissed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Objection {
    /// The partner has refused the file, or other evidence contradicts its recorded outcome.
    ToOutcome,
    /// As for `ToOutcome`, but a person has since decided to send all its rows again.
    ToReleasedFile,
    /// The partner has refused some rows.
    ToRows,
}

/// What has become of the rows that a delivery found, once it has ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowFacts {
    #[default]
    NoneOwed,
    /// Some will go into a later file.
    Owed,
    /// Some will not be sent until a person acts.
    NeedPerson,
    /// Each has arrived in another file or been written off, and the partner does not wait for the file itself.
    MadeUpFor,
}

impl FileFacts {
    /// The facts of a delivery about which nothing is known but the status of its only job.
    pub fn of_status(status: Status) -> Self {
        let unsent = |ending| {
            let is_owed = ending != Ending::Canceled;
            Progress::Unsent(Unsent { ending, is_run: false, is_owed, set_has_begun: false, is_superseded: false })
        };
        let progress = match status {
            Status::Queued | Status::Running | Status::Delivering => {
                Progress::UnderWay { is_queued: status == Status::Queued, is_manual_retry: false }
            }
            Status::Completed => Progress::Delivered,
            Status::OutcomeUnknown => Progress::Unknown,
            Status::Failed => unsent(Ending::Failed),
            Status::Rejected => unsent(Ending::Rejected),
            Status::Canceled | Status::Stopped => unsent(Ending::Canceled),
        };
        Self { progress, ..Self::default() }
    }

    /// The state of the delivery, with the rows that it owes.
    pub fn state(&self) -> FileState {
        use FileState::{Canceled, Contradicted, Delivered, Dismissed, Failed, NothingToSend, Rejected};
        let of_file = self.state_of_file();
        let leaves_only_rows = matches!(of_file, Delivered | NothingToSend | Canceled | Dismissed)
            || self.objection == Some(Objection::ToReleasedFile);
        match (of_file, self.rows) {
            (Failed | Rejected, RowFacts::MadeUpFor) => FileState::RowsSettled,
            (Failed, _) if self.run_sends_rows => FileState::RowsToFollow,
            _ if !leaves_only_rows => of_file,
            (_, RowFacts::NeedPerson) => FileState::RowsOwed,
            (_, RowFacts::Owed) => FileState::RowsToFollow,
            (Contradicted, _) => FileState::RowsSettled,
            (Canceled | Dismissed, _) if self.pieces_owe_rows => FileState::RowsToFollow,
            _ => of_file,
        }
    }

    /// The state of the file or set alone.
    pub fn state_of_file(&self) -> FileState {
        match (self.objection, self.progress) {
            (Some(Objection::ToOutcome | Objection::ToReleasedFile), _) => FileState::Contradicted,
            (Some(Objection::ToRows), _) => FileState::RowsRefused,
            (None, Progress::Unknown) => FileState::Unknown,
            (None, Progress::UnderWay { is_manual_retry: true, .. }) => FileState::Replacing,
            (None, Progress::UnderWay { .. }) if self.is_late && !self.is_given_up => FileState::Overdue,
            (None, Progress::UnderWay { is_queued: true, .. }) => FileState::Waiting,
            (None, Progress::UnderWay { .. }) => FileState::Sending,
            (None, _) if self.is_given_up => FileState::Dismissed,
            (None, Progress::Delivered) => FileState::Delivered,
            // An empty retry does not make up for a file that had rows.
            (None, Progress::Empty { replaces_file_with_rows: true }) => FileState::Rejected,
            (None, Progress::Empty { .. }) => FileState::NothingToSend,
            (None, Progress::Unsent(unsent)) => unsent.state(self.is_late),
        }
    }
}

impl Unsent {
    fn state(self, is_late: bool) -> FileState {
        let is_called_off = match self.ending {
            Ending::Canceled => true,
            // An approver decides about the file, and not about whether the delivery is still needed.
            Ending::RefusedByApprover => false,
            // Each missing piece was given up, or is a problem of its own.
            _ if self.is_run && (self.ending == Ending::PiecesMissing || !self.is_owed) => return FileState::Dismissed,
            _ => !self.is_owed,
        };
        match self.ending {
            // A cancellation cannot take back the part of a set that the partner has.
            _ if (is_called_off || self.is_superseded) && !self.set_has_begun => FileState::Canceled,
            Ending::Rejected | Ending::PiecesMissing | Ending::RefusedByApprover => FileState::Rejected,
            Ending::AwaitsAutomaticRetry if is_late => FileState::Overdue,
            Ending::AwaitsAutomaticRetry => FileState::Waiting,
            Ending::Failed | Ending::Canceled => FileState::Failed,
        }
    }
}
