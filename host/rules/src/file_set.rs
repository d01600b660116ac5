//! A set is one delivery with several files, which are sent in order.
//!
//! The set's own job builds all files and sends the last one. Each earlier file is sent by a job of its own, called a
//! member. A file is sent only when all files before it are delivered.

use serde::Deserialize;
use uuid::Uuid;

use crate::job::status::{FailureReason, Status};
use crate::keeping::KeptFile;

/// A set, as one of its jobs sees it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct FileSet {
    /// The set's original job, whose key people know.
    pub job: Uuid,
    /// The position (from 1) of the file of the job that this value was read for. It is 0 if the set was built again
    /// without that file.
    pub place: usize,
    /// A file has reached the partner, or may have.
    pub has_begun: bool,
    /// The person who has canceled or dismissed the set.
    pub given_up_by: Option<String>,
    /// The destination is retired, so a queued file would wait forever.
    #[serde(default)]
    pub is_retired: bool,
    /// The files in the order in which they are sent.
    pub files: Vec<SetFile>,
}

/// One file of a set, with the job that determines its status.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct SetFile {
    pub job: Uuid,
    pub delivery_key: String,
    pub status: Status,
    pub failure_reason: Option<FailureReason>,
    /// The job was lost in a restore, and a person has closed it as delivered.
    pub is_forgotten: bool,
    /// The reference by which the partner's answers name the file.
    pub reference: Option<String>,
    pub kept: KeptFile,
}

/// Whether a queued job may send its file, given the other files of its set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Turn<'a> {
    Now,
    After(&'a SetFile),
    /// The file will never be sent, for the reason in this sentence.
    Never(String),
}

impl FileSet {
    /// True if the job that this value was read for is a member, and not the set's own job.
    pub fn is_member(&self) -> bool {
        self.place < self.files.len()
    }

    pub fn delivered(&self) -> usize {
        self.files.iter().filter(|file| file.status == Status::Completed).count()
    }

    /// For example "2 of 5 files were delivered."
    pub fn progress(&self) -> String {
        let (delivered, all) = (self.delivered(), self.files.len());
        format!("{delivered} of {all} files {} delivered.", if delivered == 1 { "was" } else { "were" })
    }

    /// The names of the files that have arrived, unless all have.
    pub fn delivered_part(&self) -> Vec<String> {
        let delivered = self.files.iter().filter(|file| file.status == Status::Completed && self.missing().is_some());
        delivered.map(|file| file.kept.name.clone()).collect()
    }

    /// The file that the set waits for: the first that is not delivered. After a restore or a correction, a later one
    /// can have an unknown outcome. It then comes first, because the set cannot be given up before that is settled.
    pub fn missing(&self) -> Option<&SetFile> {
        let open = self.files.iter().filter(|file| file.status != Status::Completed);
        open.min_by_key(|file| file.status != Status::OutcomeUnknown)
    }

    /// True if a file will never be sent, so that the set cannot be completed.
    pub fn has_ended(&self) -> bool {
        self.files.iter().any(|file| matches!(file.status, Status::Canceled | Status::Rejected | Status::Stopped))
    }

    /// True if the remaining files are sent even after a cancellation, so that the partner gets a whole set.
    pub fn continues(&self) -> bool {
        let is_next_ready = |file: &SetFile| file.status == Status::Queued && !file.kept.awaits_approval;
        self.has_begun && !self.is_retired && !self.has_ended() && self.missing().is_some_and(is_next_ready)
    }

    pub fn turn(&self) -> Turn<'_> {
        let before = self.files.iter().take(self.place.saturating_sub(1)).find(|file| file.status != Status::Completed);
        if self.files.last().is_some_and(|last| last.is_forgotten) {
            return Turn::Never("After a restore, a person recorded that the partner has the whole set.".to_owned());
        }
        match (before, &self.given_up_by) {
            (Some(file), Some(person)) if file.status == Status::Failed => {
                Turn::Never(format!("{} was not delivered, and {person} gave up the rest of the set.", file.kept.name))
            }
            (_, Some(person)) if self.missing().is_some_and(|file| file.kept.awaits_approval) => {
                Turn::Never(format!("{person} gave up the rest of the set, which was not approved."))
            }
            (None, Some(person)) if self.is_retired => {
                Turn::Never(format!("The partner is retired, and {person} gave up the rest of the set."))
            }
            _ if self.has_ended() => {
                Turn::Never("The file's set was stopped, because another file in the set will not be sent.".to_owned())
            }
            (Some(file), _) => Turn::After(file),
            (None, _) => Turn::Now,
        }
    }
}
