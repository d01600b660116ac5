//! A finished file, which can be read at any offset and any number of times.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;
use waybill_rules::job::facts::Sha256;

use super::{Spool, SpoolError};

/// A finished file. Clones share it; its space is freed with the last one.
#[derive(Debug, Clone)]
pub struct SpoolFile {
    pub(crate) stored: ScratchFile,
    sha256: Sha256,
}

/// A finished file without a digest.
#[derive(Debug, Clone)]
pub struct ScratchFile {
    pub(crate) spool: Spool,
    content: Content,
    /// Where it begins in a file on disk that it shares with others.
    start: u64,
    bytes: u64,
}

/// Where a file lies within another.
#[derive(Debug, Clone, Copy)]
pub struct Packed {
    pub(crate) start: u64,
    pub(crate) bytes: u64,
    pub(crate) sha256: Sha256,
}

#[derive(Clone)]
pub(crate) enum Content {
    Memory(Bytes),
    Disk(Arc<File>),
}

/// Leaves out the bytes, which are a tenant's data.
impl std::fmt::Debug for Content {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if matches!(self, Self::Memory(_)) { "Memory" } else { "Disk" })
    }
}

impl SpoolFile {
    pub(super) const fn new(stored: ScratchFile, sha256: Sha256) -> Self {
        Self { stored, sha256 }
    }

    /// A range of this file, which shares its space. It is read once here, for its checksum.
    pub async fn slice(&self, range: std::ops::Range<u64>) -> Result<Self, SpoolError> {
        const BLOCK: usize = 256 * 1024;
        let end = range.end.min(self.bytes());
        let (start, mut hasher) = (range.start.min(end), crate::hash::FileHasher::default());
        for offset in (start..end).step_by(BLOCK) {
            let length = usize::try_from(end - offset).map_or(BLOCK, |left| left.min(BLOCK));
            hasher.update(&self.read_at(offset, length).await?);
        }
        Ok(self.unpack(Packed { start, bytes: end - start, sha256: hasher.finish() }))
    }

    /// A file that was packed into this one. It shares this one's space.
    #[must_use]
    pub fn unpack(&self, Packed { start, bytes, sha256 }: Packed) -> Self {
        let content = match &self.stored.content {
            Content::Memory(all) => {
                let index = |offset| usize::try_from(offset).unwrap_or(all.len());
                Content::Memory(all.slice(index(start)..index(start + bytes)))
            }
            disk @ Content::Disk(_) => disk.clone(),
        };
        let (spool, start) = (self.stored.spool.clone(), self.stored.start + start);
        Self { stored: ScratchFile { spool, content, start, bytes }, sha256 }
    }

    pub fn bytes(&self) -> u64 {
        self.stored.bytes
    }

    pub fn sha256(&self) -> Sha256 {
        self.sha256
    }

    pub const fn as_scratch(&self) -> &ScratchFile {
        &self.stored
    }

    /// At most `length` bytes from `offset`; fewer only at the end.
    pub async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes, SpoolError> {
        self.stored.read_at(offset, length).await
    }
}

impl ScratchFile {
    pub(super) const fn new(spool: Spool, content: Content, bytes: u64) -> Self {
        Self { spool, content, start: 0, bytes }
    }

    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub const fn spool(&self) -> &Spool {
        &self.spool
    }

    /// At most `length` bytes from `offset`; fewer only at the end.
    pub async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes, SpoolError> {
        let left = usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let file = match &self.content {
            Content::Memory(all) => return Ok(all.slice(all.len() - left..).split_to(length.min(left))),
            Content::Disk(file) => Arc::clone(file),
        };
        let (mut buffer, offset) = (vec![0_u8; length.min(left)], self.start.saturating_add(offset));
        let read = tokio::task::spawn_blocking(move || file.read_exact_at(&mut buffer, offset).map(|()| buffer)).await;
        match read {
            Ok(result) => result.map(Bytes::from).map_err(|source| self.spool.error("reading", source)),
            Err(join) => Err(self.spool.error("reading", std::io::Error::other(join))),
        }
    }

    /// Reads on the caller's thread, and returns the number of bytes read.
    pub(crate) fn read_blocking(&self, buffer: &mut [u8], offset: u64) -> std::io::Result<usize> {
        match &self.content {
            Content::Memory(all) => {
                all.get(usize::try_from(offset).unwrap_or(usize::MAX)..).unwrap_or_default().read(buffer)
            }
            Content::Disk(file) => {
                let left = usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX).min(buffer.len());
                file.read_at(buffer.split_at_mut(left).0, self.start + offset)
            }
        }
    }
}
