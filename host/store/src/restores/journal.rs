//! The journal is a host's log of its publishes, kept in files outside the database so that it survives a restore.
//!
//! It is a folder of numbered files, with one line of JSON for each entry. The database composes the entries, and reads
//! them again in a recovery (`sql/restores/`). Anything that the journal lacks, because it was trimmed, removed or
//! could not be written, shows as a gap in the file numbers. Processes that share a data directory share its journal.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::sync::oneshot;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::timestamp::Timestamp;

const FILE_BYTES: u64 = 16 << 20;
const MOST_BYTES: u64 = 1 << 30;
const KEPT_FOR: Duration = Duration::from_hours(35 * 24);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Line {
    pub job: Uuid,
    /// For a line about a request, this is an id derived from its audit entry.
    pub attempt: Uuid,
    /// `publish`, `outcome`, `witness`, `request`, or the name of a part of the file's rows.
    pub part: String,
    pub at: Option<Timestamp>,
    pub content: Option<Box<RawValue>>,
}

/// The content of `state.json`, whose lock lets one process at a time append.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct State {
    pub id: Uuid,
    pub last_file: u64,
    /// The Julian day of the latest entry. Each day starts a new file, so that old entries can be removed.
    day: Option<i32>,
    pub gap: Option<Gap>,
}

/// The latest failure to write. The gap is harmless for a backup that contains a later publish, because only that
/// proves that the gap is older than the backup.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Gap {
    /// The first publish that was written after the failure, if there has been one.
    pub next_publish: Option<Timestamp>,
}

#[derive(Debug)]
pub(crate) struct Journal {
    folder: PathBuf,
    waiting: Mutex<Batch>,
    writer: Mutex<()>,
}

/// The lines that arrived during the last flush. They are written and flushed together.
#[derive(Debug, Default)]
struct Batch {
    text: Vec<u8>,
    day: Option<i32>,
    last_publish: Option<Timestamp>,
    needs_flush: bool,
    callers: Vec<oneshot::Sender<Result<(), String>>>,
}

impl Journal {
    pub(super) fn new(folder: PathBuf) -> Arc<Self> {
        Arc::new(Self { folder, waiting: Mutex::default(), writer: Mutex::default() })
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Appends lines. When this succeeds, the disk has either the lines or a recorded gap in their place. Outcomes
    /// alone are not flushed, because losing one only means that the delivery is restored with an unknown outcome.
    pub async fn append(self: &Arc<Self>, lines: &[Line]) -> Result<(), StoreError> {
        let (caller, written) = oneshot::channel();
        {
            let mut batch = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            for line in lines {
                // The line break comes first, so that a line that a crash has cut short damages no other.
                batch.text.push(b'\n');
                serde_json::to_writer(&mut batch.text, line).map_err(|error| self.failure(&error))?;
                batch.day = batch.day.max(line.at.map(|at| at.0.to_julian_day()));
                batch.last_publish = batch.last_publish.max(line.at.filter(|_| line.part == "publish"));
                batch.needs_flush |= line.part != "outcome";
            }
            batch.callers.push(caller);
            if batch.callers.len() == 1 {
                let journal = Arc::clone(self);
                tokio::task::spawn_blocking(move || journal.write_waiting());
            }
        }
        written.await.map_err(|error| self.failure(&error))?.map_err(|error| self.failure(&error))
    }

    /// Runs work on the journal's files on a thread that may block.
    pub(super) async fn with_files<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let journal = Arc::clone(self);
        let done = tokio::task::spawn_blocking(move || work(&journal)).await.map_err(|error| self.failure(&error))?;
        done.map_err(|error| self.failure(&error))
    }

    /// Returns the state, and a text that changes with every new line. Creates the journal if there is none.
    pub(super) fn end(&self) -> io::Result<(State, String)> {
        let (_lock, state) = self.lock()?;
        let bytes = if_exists(fs::metadata(self.file(state.last_file)))?.map(|file| file.len());
        Ok((state, format!("{}:{bytes:?}", state.last_file)))
    }

    /// The lines of one file. `None` stands for what is missing or damaged.
    pub(super) fn read(&self, number: u64) -> io::Result<Vec<Option<Line>>> {
        let Some(text) = if_exists(fs::read(self.file(number)))? else { return Ok(vec![None]) };
        let lines = text.split(|byte| *byte == b'\n').map(serde_json::from_slice);
        // A truncated line was never flushed, so no publish followed it, and it does not count as a gap.
        Ok(lines.filter(|line| !line.as_ref().is_err_and(serde_json::Error::is_eof)).map(Result::ok).collect())
    }

    fn write_waiting(&self) {
        let _writing = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let batch = std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        let written = self.write(&batch).or_else(|error| {
            tracing::error!(folder = %self.folder.display(), %error, "the journal cannot be written; after restoring an earlier backup, you would have to ask the \
                 partners what they received");
            let (file, state) = self.lock()?;
            save(&file, State { last_file: state.last_file + 1, gap: Some(Gap { next_publish: None }), ..state })
        });
        for caller in batch.callers {
            // A failure to notify is harmless, because a caller that has stopped waiting does not publish.
            let _ = caller.send(written.as_ref().copied().map_err(ToString::to_string));
        }
    }

    fn write(&self, batch: &Batch) -> io::Result<()> {
        let (lock, mut state) = self.lock()?;
        let mut file = match if_exists(File::options().append(true).open(self.file(state.last_file)))? {
            Some(file) if batch.day <= state.day && file.metadata()?.len() < FILE_BYTES => file,
            _ => {
                self.trim(MOST_BYTES - FILE_BYTES, KEPT_FOR)?;
                state = State { last_file: state.last_file + 1, day: batch.day.max(state.day), ..state };
                self.begin_file(&lock, state)?
            }
        };
        file.write_all(&batch.text)?;
        if batch.last_publish.is_some() && state.gap.is_some_and(|gap| gap.next_publish.is_none()) {
            save(&lock, State { gap: Some(Gap { next_publish: batch.last_publish }), ..state })?;
        }
        drop(lock);
        if batch.needs_flush { file.sync_data() } else { Ok(()) }
    }

    fn lock(&self) -> io::Result<(File, State)> {
        let open =
            || File::options().read(true).write(true).create(true).truncate(false).open(self.folder.join("state.json"));
        let mut file = open().or_else(|_| {
            self.folder.parent().map(fs::create_dir_all).transpose()?;
            DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
            File::open(self.folder.join(".."))?.sync_all()?;
            open()
        })?;
        file.lock()?;
        let mut text = Vec::new();
        file.read_to_end(&mut text)?;
        if let Ok(state) = serde_json::from_slice(&text) {
            return Ok((file, state));
        }
        // The state is missing or damaged. The journal gets a new id, so that a recovery does not mistake it for the
        // complete journal that the database knows.
        let state = State {
            id: Uuid::new_v4(),
            last_file: self.files()?.first().map_or(1, |(last, _)| last + 1),
            day: None,
            gap: None,
        };
        self.begin_file(&file, state)?;
        Ok((file, state))
    }

    fn begin_file(&self, lock: &File, state: State) -> io::Result<File> {
        let file = File::options().append(true).create(true).open(self.file(state.last_file))?;
        File::open(&self.folder)?.sync_all()?;
        save(lock, state).map(|()| file)
    }

    /// Removes the files beyond the size and age limits. The newest of the expired files is kept, because its entries
    /// show that nothing after it is missing.
    fn trim(&self, most_bytes: u64, kept_for: Duration) -> io::Result<()> {
        let (mut bytes, mut newest, mut old_files) = (0, None, 0);
        for (number, file) in self.files()? {
            let written = file.modified()?;
            bytes += file.len();
            old_files += u32::from(written + kept_for < *newest.get_or_insert(written));
            if bytes > most_bytes || old_files > 1 {
                fs::remove_file(self.file(number))?;
            }
        }
        Ok(())
    }

    /// Lists the files with their numbers, newest first.
    fn files(&self) -> io::Result<Vec<(u64, fs::Metadata)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            if let Some(number) =
                entry.file_name().to_str().and_then(|name| name.strip_suffix(".jsonl")?.parse::<u64>().ok())
            {
                files.push((number, entry.metadata()?));
            }
        }
        files.sort_by_key(|(number, _)| std::cmp::Reverse(*number));
        Ok(files)
    }

    fn file(&self, number: u64) -> PathBuf {
        self.folder.join(format!("{number:08}.jsonl"))
    }

    fn failure(&self, cause: &dyn std::fmt::Display) -> StoreError {
        let text = format!("the journal in {} cannot be used: {cause}", self.folder.display());
        StoreError::never_sent("journal", io::Error::other(text).into())
    }
}

/// Overwrites the state in place with a line of fixed length, which succeeds even on a full disk.
fn save(file: &File, state: State) -> io::Result<()> {
    file.write_all_at(format!("{:<255}\n", serde_json::to_string(&state)?).as_bytes(), 0)?;
    file.sync_data()
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use time::OffsetDateTime;

    use super::*;

    async fn publish(journal: &Arc<Journal>, day: u8) {
        let at = Some((OffsetDateTime::UNIX_EPOCH + time::Duration::days(day.into())).into());
        let line = Line {
            job: Uuid::nil(),
            attempt: Uuid::from_u128(day.into()),
            part: "publish".to_owned(),
            at,
            content: None,
        };
        journal.append(&[line]).await.unwrap();
    }

    /// The day of each line, with 0 for a gap.
    fn days(journal: &Journal) -> Vec<u128> {
        let lines = (1..=journal.end().unwrap().0.last_file).flat_map(|number| journal.read(number).unwrap());
        lines.map(|line| line.map_or(0, |line| line.attempt.as_u128())).collect()
    }

    #[tokio::test]
    async fn two_processes_lose_no_line_and_only_damage_is_a_gap() {
        let data = tempfile::tempdir().unwrap();
        let both = [(); 2].map(|()| Journal::new(data.path().join("journal")));
        futures::future::join_all(both.iter().cycle().take(40).map(|journal| publish(journal, 1))).await;
        File::options().append(true).open(both[0].file(2)).unwrap().write_all(b"\n\0\0\n{\"job\":\"00").unwrap();
        publish(&both[0], 1).await;
        assert_eq!(days(&both[1]), [[1; 40].as_slice(), &[0, 1]].concat());
    }

    #[tokio::test]
    async fn a_full_disk_and_trimming_leave_gaps() {
        let data = tempfile::tempdir().unwrap();
        let journal = Journal::new(data.path().join("journal"));
        publish(&journal, 1).await;
        std::os::unix::fs::symlink("/dev/full", journal.file(3)).unwrap();
        publish(&journal, 2).await;
        let end_of_gap = || journal.end().unwrap().0.gap.unwrap().next_publish.map(|at| at.0.unix_timestamp());
        assert_eq!(end_of_gap(), None);
        fs::remove_file(journal.file(3)).unwrap();
        fs::write(journal.file(3), "").unwrap();
        publish(&journal, 3).await;
        publish(&journal, 4).await;
        assert_eq!(days(&journal), [1, 0, 3, 4]);
        assert_eq!(end_of_gap(), Some(3 * 86_400));
        for number in [1, 2, 3, 5] {
            File::open(journal.file(number)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        publish(&journal, 5).await;
        assert_eq!(days(&journal), [0, 0, 0, 0, 3, 4, 5]);
        journal.trim(200, KEPT_FOR).unwrap();
        assert_eq!(days(&journal), [0, 0, 0, 0, 0, 0, 5]);
    }
}
