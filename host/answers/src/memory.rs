//! What a host caches about an answer folder between its rounds (polls). Losing this cache costs time, and a
//! downloaded file that could not be stored yet, whose loss is then reported.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;
use waybill_rules::job::facts::Entry;
use waybill_spool::SpoolFile;
use waybill_store::answers::downloads::NewFile;

/// On some servers, a listing needs extra requests for each file. A round then checks only this many of the latest
/// fetched answers for changes.
const WATCHED_FILES: usize = 10;
/// How often all files are checked on such a server.
const ALL_FILES_EVERY: Duration = Duration::from_hours(1);

/// The memory of each destination's folder.
#[derive(Default)]
pub struct FolderMemories(Mutex<HashMap<Uuid, FolderMemory>>);

impl FolderMemories {
    pub(crate) fn take(&self, destination: Uuid) -> FolderMemory {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&destination).unwrap_or_default()
    }

    pub(crate) fn put_back(&self, destination: Uuid, memory: FolderMemory) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(destination, memory);
    }
}

/// A whole file that is not stored yet.
pub(crate) struct Downloaded {
    pub file: NewFile,
    pub content: SpoolFile,
    pub has_vanished: bool,
}

#[derive(Default)]
pub(crate) struct FolderMemory {
    /// The files that are not fetched yet, each with the time since which it has been unchanged.
    new_files: HashMap<String, (Entry, Instant)>,
    /// Those of them that did not exist when a round wanted to download them.
    absent_names: HashSet<String>,
    pub unstored: Option<Downloaded>,
    old_names: Arc<HashSet<String>>,
    all_listed_at: Option<Instant>,
    /// The answer that this round stored last, with the id of its upload. The reader can use it without loading the
    /// stored copy.
    pub last_download: Option<(Uuid, SpoolFile)>,
}

impl FolderMemory {
    /// Returns the names that the next listing can skip. There are none if a person requested the round, or if a full
    /// listing is due.
    pub fn old_names(&mut self, was_requested: bool) -> Arc<HashSet<String>> {
        if was_requested || self.all_listed_at.is_none_or(|at| at.elapsed() > ALL_FILES_EVERY) {
            (self.old_names, self.all_listed_at) = (Arc::default(), Some(Instant::now()));
        }
        Arc::clone(&self.old_names)
    }

    /// Marks the fetched answers of a listing as old, except for the latest few. `files` must be ordered by time, and
    /// `note_new` must be called first.
    pub fn note_old(&mut self, files: &[Entry]) {
        let old = files.iter().rev().filter(|file| !self.new_files.contains_key(&file.name)).skip(WATCHED_FILES);
        Arc::make_mut(&mut self.old_names).extend(old.map(|file| file.name.clone()));
    }

    pub fn note_new(&mut self, files: &[&Entry]) {
        self.new_files =
            files.iter().map(|&file| (file.name.clone(), (file.clone(), self.unchanged_since(file)))).collect();
        self.absent_names.retain(|name| self.new_files.contains_key(name));
    }

    /// Notes that a listed file did not exist. Returns true if that was so after the previous listing too.
    pub fn note_absent(&mut self, name: &str) -> bool {
        !self.absent_names.insert(name.to_owned())
    }

    pub fn unchanged_since(&self, file: &Entry) -> Instant {
        self.new_files.get(&file.name).filter(|(seen, _)| seen == file).map_or_else(Instant::now, |(_, since)| *since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fetched_answers_before_the_latest_ten_are_left_out_until_a_person_asks() {
        let files: Vec<_> = (0..13)
            .map(|number| Entry { name: number.to_string(), kind: "file".to_owned(), bytes: None, modified: None })
            .collect();
        let mut memory = FolderMemory::default();
        assert!(memory.old_names(false).is_empty());
        memory.note_new(&[&files[1]]);
        memory.note_old(&files);
        assert_eq!(*memory.old_names(false), ["0", "2"].map(str::to_owned).into());
        assert!(memory.old_names(true).is_empty());
    }
}
