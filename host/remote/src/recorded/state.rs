//! The progress of a recording or a replay.

use std::collections::BTreeSet;

use waybill_rules::job::facts::Entry;
use waybill_spool::SpoolFile;

use super::step::{RecordedEntry, RecordedRequest, RecordedSize, RecordedStep};

/// The first request in which a replay differs from its recording.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplayDifference {
    /// The request's position, counted from 1.
    pub number: usize,
    /// `None` if the recording ends before this request.
    pub recorded: Option<RecordedRequest>,
    /// `None` if the replay ended before this request.
    pub asked: Option<RecordedRequest>,
}

#[derive(Default)]
pub(super) struct RecordingState {
    pub steps: Vec<RecordedStep>,
    /// How many requests were made.
    pub asked: usize,
    /// The last request has no reply yet.
    pub awaits_reply: bool,
    /// The file that the attempt built, once it is sent.
    pub built: Option<SpoolFile>,
    /// The names of the small files that we created. One of them may have the same length as the built file, and must
    /// not be taken for it.
    pub small: BTreeSet<String>,
    pub difference: Option<ReplayDifference>,
    /// Why this session cannot become a recording.
    pub invalid_because: Option<String>,
}

impl RecordingState {
    /// Keeps `small` right when a request gives a file a new name.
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
