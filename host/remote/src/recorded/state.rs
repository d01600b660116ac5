//! What a recorded session knows of its own course.

use std::collections::BTreeSet;

use waybill_rules::job::facts::Entry;
use waybill_spool::SpoolFile;

use super::step::{RecordedEntry, RecordedRequest, RecordedSize, RecordedStep};

/// Why a record has no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplayDifference {
    /// Counted from 1.
    pub number: usize,
    /// `None`: the record ends before it.
    pub recorded: Option<RecordedRequest>,
    /// `None`: the session ended before it.
    pub asked: Option<RecordedRequest>,
}

#[derive(Default)]
pub(super) struct RecordingState {
    pub steps: Vec<RecordedStep>,
    /// Requests that were made.
    pub asked: usize,
    /// One of them is not answered yet.
    pub awaits_reply: bool,
    /// The file that the attempt built, once it is sent.
    pub built: Option<SpoolFile>,
    /// Names of small files that we made: one of them may be as long as the built file and is another.
    pub small: BTreeSet<String>,
    pub difference: Option<ReplayDifference>,
    /// Why no record can be made of this session.
    pub invalid_because: Option<String>,
}

impl RecordingState {
    /// A file keeps being a small one under its new name.
    pub fn track_rename(&mut self, request: &RecordedRequest) {
        if let RecordedRequest::Rename { from, to }
        | RecordedRequest::Hardlink { from, to }
        | RecordedRequest::PosixRename { from, to } = request
        {
            if self.small.contains(from) {
                self.small.insert(to.clone());
            } else {
                self.small.remove(to);
            }
        }
    }

    pub fn size(&self, name: &str, bytes: u64) -> RecordedSize {
        let built = self.built.as_ref().is_some_and(|file| file.bytes() == bytes);
        if built && !self.small.contains(name) { RecordedSize::Built } else { RecordedSize::Bytes(bytes) }
    }

    pub fn recorded_entry(&self, entry: Entry) -> RecordedEntry {
        RecordedEntry::of(entry, |name, bytes| self.size(name, bytes))
    }
}
