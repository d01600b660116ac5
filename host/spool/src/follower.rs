//! Reads a file while it is being written.
//!
//! The writer never waits for the reader, so a slow reader neither prolongs a build nor keeps its snapshot open.

use std::io::{self, Read};
use std::sync::mpsc::Receiver;

use crate::ScratchFile;

/// The part of a draft that is stored so far.
pub(crate) struct Progress {
    pub file: ScratchFile,
    pub is_whole: bool,
}

/// Blocks its thread until the draft has more bytes. It fails if the draft is dropped before it is finished.
pub struct Follower {
    progress: Receiver<Progress>,
    latest: Option<Progress>,
    offset: u64,
}

impl Follower {
    pub(crate) const fn new(progress: Receiver<Progress>) -> Self {
        Self { progress, latest: None, offset: 0 }
    }
}

impl Read for Follower {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if let Some(latest) = self.latest.as_ref().filter(|one| one.is_whole || self.offset < one.file.bytes()) {
                return latest.file.read_blocking(buffer, self.offset).inspect(|read| self.offset += *read as u64);
            }
            self.latest = Some(self.progress.recv().map_err(|_| io::Error::other("the file was not finished"))?);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Spool;

    #[tokio::test]
    async fn a_follower_gets_every_byte_of_a_finished_file_and_no_end_of_an_abandoned_one() {
        let directory = tempfile::tempdir().unwrap();
        let spool = Spool::open(directory.path()).unwrap();
        for (length, is_finished) in [0, 5, 128 << 10, 400_000].into_iter().flat_map(|one| [(one, true), (one, false)])
        {
            let content: Vec<u8> = (0..251).cycle().take(length).collect();
            let (mut draft, mut follower) = spool.create_followed(u64::MAX);
            let reading = std::thread::spawn(move || {
                let mut read = Vec::new();
                follower.read_to_end(&mut read).ok().map(|_| read)
            });
            draft.write(&content).await.unwrap();
            if is_finished {
                assert_eq!(draft.finish_scratch().await.unwrap().bytes(), length as u64);
            } else {
                drop(draft);
            }
            assert!(reading.join().unwrap() == is_finished.then_some(content), "{length} {is_finished}");
        }
    }
}
