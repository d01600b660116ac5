//! Stores a built file as an anonymous temporary file until it is sent.
//!
//! The file contains a tenant's data, so a crash must leave nothing behind. It is created unlinked (`O_TMPFILE`, mode
//! 0600), or unlinked at once where the file system lacks that flag. A small file stays in memory. The size and digest
//! are computed here, never taken from a plugin.

mod blocking;
mod draft;
mod file;
mod follower;
mod hash;
mod pack;

use std::path::{Path, PathBuf};

pub use draft::Draft;
pub use file::{Packed, ScratchFile, SpoolFile};
pub use follower::Follower;
pub use hash::FileHasher;
use rustix::fs::{Mode, OFlags};

/// The directory on whose file system built files are stored.
#[derive(Debug, Clone)]
pub struct Spool {
    directory: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum SpoolError {
    #[error(
        "the file would exceed its limit of {limit_bytes} bytes; if that size is expected, raise limits.output_mib in partner.toml"
    )]
    TooLarge { limit_bytes: u64 },
    #[error(
        "no space left in the spool directory {directory}; free some, or move the data directory ([directories] data) to a larger file system"
    )]
    Full { directory: PathBuf },
    #[error("the spool directory {directory} cannot be used ({doing}): {source}")]
    Io { directory: PathBuf, doing: &'static str, source: std::io::Error },
}

impl Spool {
    /// Creates the directory with mode 0700 if it is missing, and checks that a file can be created in it.
    pub fn open(directory: &Path) -> Result<Self, SpoolError> {
        use std::os::unix::fs::DirBuilderExt;
        let spool = Self { directory: directory.to_owned() };
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .map_err(|source| spool.error("creating the directory", source))?;
        spool.unnamed()?;
        Ok(spool)
    }

    /// A new, empty file that takes at most `limit_bytes`.
    pub fn create(&self, limit_bytes: u64) -> Result<Draft, SpoolError> {
        Ok(Draft::new(self.clone(), limit_bytes))
    }

    /// A new, empty file that is never sent as it is, and so is not hashed. It ends with [`Draft::finish_scratch`].
    pub fn create_scratch(&self, limit_bytes: u64) -> Draft {
        Draft::scratch(self.clone(), limit_bytes, None)
    }

    /// Like [`Self::create_scratch`], with a reader that follows the writer.
    pub fn create_followed(&self, limit_bytes: u64) -> (Draft, Follower) {
        let (sender, receiver) = std::sync::mpsc::channel();
        (Draft::scratch(self.clone(), limit_bytes, Some(sender)), Follower::new(receiver))
    }

    fn unnamed(&self) -> Result<std::fs::File, SpoolError> {
        let mode = Mode::RUSR | Mode::WUSR;
        match rustix::fs::open(&self.directory, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, mode) {
            Ok(file) => Ok(file.into()),
            // The file system has no O_TMPFILE (NFS, some overlays): create and unlink at once.
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::ISDIR | rustix::io::Errno::INVAL) => {
                tempfile::tempfile_in(&self.directory).map_err(|source| self.error("creating a file", source))
            }
            Err(errno) => Err(self.error("creating a file", errno.into())),
        }
    }

    /// Checks that a file could be created now. It creates one only if the file system looks full or read-only.
    pub fn check(&self) -> Result<(), SpoolError> {
        let may_write =
            rustix::fs::access(&self.directory, rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK).is_ok();
        let has_room = rustix::fs::statvfs(&self.directory).is_ok_and(|disk| disk.f_favail > 0 && disk.f_bavail > 0);
        if may_write && has_room { Ok(()) } else { self.unnamed().map(drop) }
    }

    pub(crate) fn error(&self, doing: &'static str, source: std::io::Error) -> SpoolError {
        match source.kind() {
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
                SpoolError::Full { directory: self.directory.clone() }
            }
            _ => SpoolError::Io { directory: self.directory.clone(), doing, source },
        }
    }
}

#[cfg(test)]
mod tests {
    use sha2::Digest;

    use super::*;

    #[tokio::test]
    async fn what_was_written_is_read_counted_and_hashed() {
        let dir = tempfile::tempdir().unwrap();
        let spool = Spool::open(dir.path()).unwrap();
        let mut draft = spool.create(1 << 20).unwrap();
        let chunk = vec![7_u8; 100_000];
        for _ in 0..3 {
            draft.write(&chunk).await.unwrap();
        }
        let file = draft.finish().await.unwrap();
        assert_eq!(file.bytes(), 300_000);
        assert_eq!(file.sha256().0[..], sha2::Sha256::digest(vec![7_u8; 300_000])[..]);
        assert_eq!(file.read_at(299_990, 100).await.unwrap(), vec![7_u8; 10]);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "the file must never have a name");
    }

    #[tokio::test]
    async fn the_limit_is_a_typed_error_and_nothing_past_it_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let mut draft = Spool::open(dir.path()).unwrap().create(10).unwrap();
        draft.write(b"0123456789").await.unwrap();
        assert!(matches!(draft.write(b"x").await, Err(SpoolError::TooLarge { limit_bytes: 10 })));
        assert_eq!(draft.bytes(), 10);
    }

    #[test]
    fn the_error_names_the_directory_that_cannot_be_created() {
        let error = Spool::open(Path::new("/proc/waybill-spool")).unwrap_err();
        assert!(error.to_string().contains("/proc/waybill-spool"), "{error}");
    }
}
