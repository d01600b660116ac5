//! What a host remembers of a folder of answers between its rounds. Forgetting it costs only time.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;
use waybill_rules::job::facts::Entry;
use waybill_spool::SpoolFile;

/// Where each file costs requests of its own, every round looks for changes of only so many of the latest answers.
const WATCHED_FILES: usize = 10;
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

#[derive(Default)]
pub(crate) struct FolderMemory {
    /// The files that are not fetched yet, and since when each has been as it is.
    new_files: HashMap<String, (Entry, Instant)>,
    old_names: Arc<HashSet<String>>,
    all_listed_at: Option<Instant>,
    /// The answer that this round has stored last, by the id of its upload. Its reader then needs no copy from the database.
    pub last_download: Option<(Uuid, SpoolFile)>,
}

impl FolderMemory {
    /// The names that the next listing can leave out.
    pub fn old_names(&mut self, was_requested: bool) -> Arc<HashSet<String>> {
        if was_requested || self.all_listed_at.is_none_or(|at| at.elapsed() > ALL_FILES_EVERY) {
            (self.old_names, self.all_listed_at) = (Arc::default(), Some(Instant::now()));
        }
        Arc::clone(&self.old_names)
    }

    /// Notes the old answers of a listing that is ordered by time, after its new files were noted.
    pub fn note_old(&mut self, files: &[Entry]) {
        let old = files.iter().rev().filter(|file| !self.new_files.contains_key(&file.name)).skip(WATCHED_FILES);
        Arc::make_mut(&mut self.old_names).extend(old.map(|file| file.name.clone()));
    }

    pub fn note_new(&mut self, files: &[&Entry]) {
        self.new_files =
            files.iter().map(|&file| (file.name.clone(), (file.clone(), self.unchanged_since(file)))).collect();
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
