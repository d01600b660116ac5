//! A file under construction, which is counted, hashed and limited in size as it is written.
//!
//! One block is hashed and stored on the blocking pool while the next is filled, so a disk error is reported by a later
//! write or by `finish`. A file that fits into one block never reaches the disk.

use std::fs::File;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use tokio::task::JoinHandle;

use super::file::Content;
use super::follower::Progress;
use super::{FileHasher, ScratchFile, Spool, SpoolError, SpoolFile};

/// How many bytes are buffered before they are written to the disk.
const BLOCK_BYTES: usize = 128 * 1024;

pub struct Draft {
    spool: Spool,
    block: Vec<u8>,
    state: State,
    bytes: u64,
    limit_bytes: u64,
}

enum State {
    Idle(Box<Stored>),
    Storing(JoinHandle<Result<Box<Stored>, SpoolError>>),
    /// A write failed or was abandoned. This state is final, so that a file with a gap is never taken for complete.
    Spoilt,
}

/// The blocks before the one that is being filled.
#[derive(Default)]
struct Stored {
    file: Option<Arc<File>>,
    bytes: u64,
    hasher: Option<FileHasher>,
    follower: Option<Sender<Progress>>,
    /// The previous block's buffer, for reuse.
    spare: Vec<u8>,
}

impl Stored {
    fn append(mut self: Box<Self>, spool: &Spool, mut block: Vec<u8>) -> Result<Box<Self>, SpoolError> {
        let file = self.file.take().map_or_else(|| spool.unnamed().map(Arc::new), Ok)?;
        self.hash(&block);
        file.as_ref().write_all(&block).map_err(|error| spool.error("writing", error))?;
        self.bytes += block.len() as u64;
        self.tell_follower(&ScratchFile::new(spool.clone(), Content::Disk(Arc::clone(&file)), self.bytes), false);
        block.clear();
        (self.file, self.spare) = (Some(file), block);
        Ok(self)
    }

    fn hash(&mut self, block: &[u8]) {
        if let Some(hasher) = &mut self.hasher {
            hasher.update(block);
        }
    }

    /// Reports progress to the reader that follows this draft. A follower that has failed is dropped, and reports its
    /// error itself.
    fn tell_follower(&mut self, file: &ScratchFile, is_whole: bool) {
        self.follower.take_if(|follower| follower.send(Progress { file: file.clone(), is_whole }).is_err());
    }

    fn end(mut self, file: ScratchFile) -> (ScratchFile, Option<FileHasher>) {
        self.tell_follower(&file, true);
        (file, self.hasher)
    }
}

impl std::fmt::Debug for Draft {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Draft").field("spool", &self.spool).field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

impl Draft {
    pub(super) fn new(spool: Spool, limit_bytes: u64) -> Self {
        Self::of(spool, limit_bytes, Stored { hasher: Some(FileHasher::default()), ..Stored::default() })
    }

    pub(super) fn scratch(spool: Spool, limit_bytes: u64, follower: Option<Sender<Progress>>) -> Self {
        Self::of(spool, limit_bytes, Stored { follower, ..Stored::default() })
    }

    fn of(spool: Spool, limit_bytes: u64, stored: Stored) -> Self {
        Self { spool, block: Vec::new(), state: State::Idle(Box::new(stored)), bytes: 0, limit_bytes }
    }

    pub fn spool(&self) -> &Spool {
        &self.spool
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Appends all the bytes, or none if they would exceed the limit.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), SpoolError> {
        let mut rest = self.admit(bytes)?;
        while self.fill(&mut rest) {
            self.store_block().await?;
        }
        Ok(())
    }

    /// Completes the file. Its size is read back from the file system, to detect a short write.
    pub async fn finish(self) -> Result<SpoolFile, SpoolError> {
        match self.end().await? {
            (file, Some(hasher)) => Ok(SpoolFile::new(file, hasher.finish())),
            (file, None) => Err(file.spool.error("finishing", std::io::Error::other("a scratch file has no digest"))),
        }
    }

    /// Like [`Self::finish`], for a file that needs no digest.
    pub async fn finish_scratch(self) -> Result<ScratchFile, SpoolError> {
        Ok(self.end().await?.0)
    }

    async fn end(mut self) -> Result<(ScratchFile, Option<FileHasher>), SpoolError> {
        let mut stored = self.take_stored("finishing").await?;
        let Self { spool, block, bytes, .. } = self;
        if stored.file.is_none() {
            stored.hash(&block);
            return Ok(stored.end(ScratchFile::new(spool, Content::Memory(block.into()), bytes)));
        }
        let own = spool.clone();
        let ending = tokio::task::spawn_blocking(move || {
            let mut stored = stored.append(&own, block)?;
            let file = stored.file.take().ok_or_else(|| std::io::ErrorKind::NotFound.into());
            let file = file.and_then(|file| whole(file, bytes)).map_err(|error| own.error("finishing", error))?;
            Ok(stored.end(ScratchFile::new(own, Content::Disk(file), bytes)))
        });
        ending.await.map_err(|join| spool.error("finishing", std::io::Error::other(join)))?
    }

    /// Counts the bytes, or fails if they exceed the limit or an earlier write failed.
    fn admit<'a>(&mut self, bytes: &'a [u8]) -> Result<&'a [u8], SpoolError> {
        let after = self.bytes.saturating_add(bytes.len() as u64);
        if after > self.limit_bytes {
            return Err(SpoolError::TooLarge { limit_bytes: self.limit_bytes });
        }
        if matches!(self.state, State::Spoilt) {
            return Err(self.spoilt("writing"));
        }
        self.bytes = after;
        Ok(bytes)
    }

    /// Moves what fits into the block. True if something is left.
    fn fill(&mut self, rest: &mut &[u8]) -> bool {
        let (fits, left) = rest.split_at(rest.len().min(BLOCK_BYTES - self.block.len()));
        self.block.extend_from_slice(fits);
        *rest = left;
        !left.is_empty()
    }

    async fn store_block(&mut self) -> Result<(), SpoolError> {
        let mut stored = self.take_stored("writing").await?;
        let (spool, block) =
            (self.spool.clone(), std::mem::replace(&mut self.block, std::mem::take(&mut stored.spare)));
        self.block.reserve_exact(BLOCK_BYTES);
        self.state = State::Storing(tokio::task::spawn_blocking(move || stored.append(&spool, block)));
        Ok(())
    }

    /// Waits for the block that is being stored. The draft is spoilt until the caller gives it a state again.
    async fn take_stored(&mut self, doing: &'static str) -> Result<Box<Stored>, SpoolError> {
        match std::mem::replace(&mut self.state, State::Spoilt) {
            State::Idle(stored) => Ok(stored),
            State::Storing(task) => task.await.map_err(|join| self.spool.error(doing, std::io::Error::other(join)))?,
            State::Spoilt => Err(self.spoilt(doing)),
        }
    }

    fn spoilt(&self, doing: &'static str) -> SpoolError {
        self.spool.error(doing, std::io::Error::other("an earlier write failed or was abandoned"))
    }
}

fn whole(file: Arc<File>, bytes: u64) -> std::io::Result<Arc<File>> {
    match file.metadata()?.len() {
        length if length == bytes => Ok(file),
        length => Err(std::io::Error::other(format!("{bytes} bytes were written, but the file has {length}"))),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use sha2::Digest as _;

    use super::*;

    fn on_a_full_disk(directory: &tempfile::TempDir) -> Draft {
        let file = Some(Arc::new(File::options().write(true).open("/dev/full").unwrap()));
        let state = State::Idle(Box::new(Stored { file, ..Stored::default() }));
        Draft { state, ..Draft::new(Spool::open(directory.path()).unwrap(), u64::MAX) }
    }

    /// Later writes fit into the block, so they would succeed if the failure were not remembered.
    #[tokio::test]
    async fn plg_03_writes_are_refused_after_a_failed_write() {
        let directory = tempfile::tempdir().unwrap();
        let mut draft = on_a_full_disk(&directory);
        let failed = draft.write(&vec![b'x'; 2 * BLOCK_BYTES + 1]).await;
        assert!(matches!(failed, Err(SpoolError::Full { .. })), "{failed:?}");
        let later = draft.write(b"y").await;
        assert!(matches!(later, Err(SpoolError::Io { .. })), "{later:?}");
        let finished = draft.finish().await;
        assert!(matches!(finished, Err(SpoolError::Io { doing: "finishing", .. })), "{finished:?}");
    }

    #[tokio::test]
    async fn plg_03_a_block_that_fails_after_the_last_write_fails_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let mut draft = on_a_full_disk(&directory);
        draft.write(&vec![b'x'; BLOCK_BYTES + 1]).await.unwrap();
        let finished = draft.finish().await;
        assert!(matches!(finished, Err(SpoolError::Full { .. })), "{finished:?}");
    }

    #[tokio::test]
    async fn a_file_is_the_same_in_memory_and_on_disk() {
        let directory = tempfile::tempdir().unwrap();
        let spool = Spool::open(directory.path()).unwrap();
        for length in [0, 1, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 3 * BLOCK_BYTES, 3 * BLOCK_BYTES + 7] {
            let content: Vec<u8> = (0..251).cycle().take(length).collect();
            for chunk in [1000, usize::MAX] {
                let mut draft = spool.create(u64::MAX).unwrap();
                for part in content.chunks(chunk) {
                    draft.write(part).await.unwrap();
                }
                let (file, mut read) = (draft.finish().await.unwrap(), Vec::new());
                assert_eq!(format!("{file:?}").contains("Memory"), length <= BLOCK_BYTES);
                assert_eq!(file.sha256().0[..], sha2::Sha256::digest(&content)[..]);
                file.reader().read_to_end(&mut read).unwrap();
                assert_eq!(read, content);
                let half = length / 2;
                assert_eq!(file.read_at(half as u64, 5).await.unwrap(), content[half..length.min(half + 5)]);
                assert!(file.read_at(length as u64 + 1, 5).await.unwrap().is_empty());
            }
        }
    }
}
