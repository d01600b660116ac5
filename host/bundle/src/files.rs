//! Reads a bundle's files, but only regular files and only up to a size limit.
//!
//! Other people write the partners directory. A pipe in it would block the reader, and a device might never end.

use std::cell::RefCell;
use std::fs::{File, OpenOptions};
use std::io::Read as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The size limit of a document. Real ones have a few hundred lines.
pub(crate) const DOCUMENT_BYTES: u64 = 1 << 20;
/// The size limit of a component, which also bounds compile time. Python plugins, the largest seen, have 18 MiB.
pub(crate) const COMPONENT_BYTES: u64 = 64 << 20;

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("is not a regular file; put a file there, or a link to one")]
    NoFile,
    #[error("has {length} bytes, and the limit is {limit}")]
    TooLarge { length: u64, limit: u64 },
}

/// The size limit for a file with this name.
pub fn limit(file: &Path) -> u64 {
    if file.extension().is_some_and(|extension| extension == "toml") { DOCUMENT_BYTES } else { COMPONENT_BYTES }
}

/// Reads a whole file of at most `limit` bytes.
pub fn read(file: &Path, limit: u64) -> Result<Vec<u8>, ReadError> {
    let opened = open(file)?;
    let length = opened.metadata()?.len();
    if length > limit {
        return Err(ReadError::TooLarge { length, limit });
    }
    let mut bytes = Vec::new();
    // The file may have grown since its length was read.
    opened.take(limit + 1).read_to_end(&mut bytes)?;
    let length = bytes.len() as u64;
    if length > limit {
        return Err(ReadError::TooLarge { length, limit });
    }
    RECORDED.with_borrow_mut(|recorded| {
        if let Some(all) = recorded {
            all.push((file.to_owned(), bytes.clone()));
        }
    });
    Ok(bytes)
}

/// The path and the bytes of each read. A file that was read twice appears twice.
pub type Reads = Vec<(PathBuf, Vec<u8>)>;

thread_local! {
    static RECORDED: RefCell<Option<Reads>> = const { RefCell::new(None) };
}

/// Runs `reading`, and also returns every file that it read on this thread.
///
/// Signatures are verified against these bytes, because a file could be replaced before a second read. Reads are recorded
/// in [`read`], so that a new kind of file is covered without any change to its reader.
pub fn recording<T>(reading: impl FnOnce() -> T) -> (T, Reads) {
    /// Stops recording even after a panic, because the thread is reused.
    struct Ending;
    impl Drop for Ending {
        fn drop(&mut self) {
            RECORDED.set(None);
        }
    }
    RECORDED.set(Some(Vec::new()));
    let _ending = Ending;
    let result = reading();
    (result, RECORDED.take().unwrap_or_default())
}

/// Opens a regular file. The type is checked on the handle, because the name could be replaced in between.
fn open(file: &Path) -> Result<File, ReadError> {
    let without_waiting = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
    let opened = OpenOptions::new().read(true).custom_flags(without_waiting).open(file)?;
    if opened.metadata()?.is_file() { Ok(opened) } else { Err(ReadError::NoFile) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plg_02_a_pipe_a_device_and_what_is_too_large_are_not_read() {
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("partner.toml");
        let made = std::process::Command::new("mkfifo").arg(&pipe).status().unwrap();
        assert!(made.success());
        assert!(matches!(read(&pipe, 10), Err(ReadError::NoFile)));
        let endless = directory.path().join("builder.wasm");
        std::os::unix::fs::symlink("/dev/zero", &endless).unwrap();
        assert!(matches!(read(&endless, 10), Err(ReadError::NoFile)));
        let file = directory.path().join("file");
        std::fs::write(&file, "0123456789").unwrap();
        assert_eq!(read(&file, 10).unwrap(), b"0123456789");
        assert!(matches!(read(&file, 9), Err(ReadError::TooLarge { length: 10, limit: 9 })));
        let linked = directory.path().join("linked");
        std::os::unix::fs::symlink(&file, &linked).unwrap();
        assert_eq!(read(&linked, 10).unwrap(), b"0123456789", "a link to a file is one");
        assert_eq!((limit(&pipe), limit(&endless)), (DOCUMENT_BYTES, COMPONENT_BYTES));
    }
}
