//! Finds a name's folder without ever leaving the destination's directory.
//!
//! Each folder is opened relative to its parent, and none may be a symbolic link. The last part of a name is not
//! resolved here, and the calls that use it follow no link either. So a link that somebody plants below the directory
//! is never followed, whenever it appears.

use std::borrow::Cow;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, fstat, openat, stat, statat};
use rustix::io::Errno;

use super::errno::classify;
use crate::error::RemoteError;
use crate::transport::readable::on_the_wire;

/// The destination's directory, held open.
#[derive(Debug)]
pub(super) struct RootDirectory {
    /// The canonical path, which contains no symbolic link.
    path: PathBuf,
    directory: OwnedFd,
    /// The device and inode that the path led to when it was opened.
    identity: (u64, u64),
    /// Where its file system is mounted.
    mount_point: PathBuf,
    /// A file that exists only while the right share is mounted, on the directory itself or on a folder below it.
    marker: Option<String>,
}

/// The access that a caller needs to a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FolderAccess {
    /// Permission to pass through the folder is enough.
    Traverse,
    /// The folder is listed or changed. Flushing a change needs permission to read the folder, so an unreadable folder
    /// is refused before anything is done.
    ListOrChange,
}

impl RootDirectory {
    /// Opens the directory. The path itself may contain symbolic links, because the operator chose it.
    pub(super) fn open(path: &Path, marker: Option<String>) -> std::io::Result<Self> {
        let path = std::fs::canonicalize(path)?;
        let directory = openat(CWD, &path, ENTER, Mode::empty())?;
        let found = fstat(&directory)?;
        let mount_point = super::mount::of_folder(&directory)?;
        Ok(Self { path, directory, identity: (found.st_dev, found.st_ino), mount_point, marker })
    }

    pub(super) fn mount_point(&self) -> &Path {
        &self.mount_point
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn directory(&self) -> &OwnedFd {
        &self.directory
    }

    /// Fails unless the path still leads to the directory that was opened, and its marker exists. A directory that was
    /// moved, removed or unmounted would otherwise seem empty.
    pub(super) fn verify(&self) -> Result<(), String> {
        match stat(&self.path) {
            Ok(found) if (found.st_dev, found.st_ino) == self.identity => self.verify_marker(),
            Ok(_) => Err(format!(
                "{} is a different directory now; it was moved, or its share was unmounted",
                self.path.display()
            )),
            Err(errno) => {
                Err(format!("{} cannot be reached any more ({})", self.path.display(), std::io::Error::from(errno)))
            }
        }
    }

    fn verify_marker(&self) -> Result<(), String> {
        let Some(marker) = &self.marker else { return Ok(()) };
        let found = self
            .folder_of(marker, FolderAccess::Traverse)
            .and_then(|(folder, last)| statat(&folder, &*last, AtFlags::SYMLINK_NOFOLLOW).map_err(classify));
        match found {
            Ok(_) => Ok(()),
            Err(refusal) if refusal.says_absent() => Err(format!(
                "it does not contain the file {marker:?}, so the right share is not mounted there (if it is, create the file, or remove `marker` from destinations.toml)"
            )),
            Err(error) => Err(format!("its file {marker:?} cannot be checked: {error}")),
        }
    }

    /// Opens the folder of a name, and returns it with the last part of the name.
    pub(super) fn folder_of<'a>(
        &self,
        name: &'a str,
        access: FolderAccess,
    ) -> Result<(OwnedFd, Cow<'a, [u8]>), RemoteError> {
        let (folder, last) = match name.rsplit_once('/') {
            None => (".", name),
            // A leading `/` or `./` is not a valid way to name a file in the directory itself.
            Some(("" | ".", _)) => return Err(invalid(name)),
            Some(split) => split,
        };
        if !is_plain(last) {
            return Err(invalid(name));
        }
        Ok((self.folder(folder, access)?, on_the_wire(last)))
    }

    /// Opens a folder. An empty name or `.` means the directory itself.
    pub(super) fn folder(&self, name: &str, access: FolderAccess) -> Result<OwnedFd, RemoteError> {
        let mut parts = match name {
            "" | "." => Vec::new(),
            name => name.split('/').collect(),
        };
        if !parts.iter().all(|part| is_plain(part)) {
            return Err(invalid(name));
        }
        let last = parts.pop().unwrap_or(".");
        let mut parent = None;
        for part in parts {
            parent = Some(enter(parent.as_ref().unwrap_or(&self.directory), part, ENTER)?);
        }
        let how = match access {
            FolderAccess::Traverse => ENTER,
            FolderAccess::ListOrChange => READ,
        };
        enter(parent.as_ref().unwrap_or(&self.directory), last, how)
    }
}

const ENTER: OFlags = OFlags::PATH.union(READ);
const READ: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

fn enter(parent: &OwnedFd, part: &str, how: OFlags) -> Result<OwnedFd, RemoteError> {
    openat(parent, &*on_the_wire(part), how, Mode::empty()).map_err(|errno| match errno {
        Errno::NOTDIR | Errno::LOOP => match classify(errno) {
            RemoteError::Refused { code, .. } => RemoteError::Refused {
                code,
                text: format!(
                    "{part:?} is not a directory; symbolic links are not followed below the destination's directory"
                ),
            },
            other => other,
        },
        errno => classify(errno),
    })
}

fn is_plain(part: &str) -> bool {
    let bytes = on_the_wire(part);
    !matches!(&*bytes, b"" | b"." | b"..") && !bytes.iter().any(|byte| b"/\0".contains(byte))
}

fn invalid(name: &str) -> RemoteError {
    RemoteError::Invalid { why: format!("{name:?} is not a name below the destination's directory") }
}

/// The kind of a listing's entry for a file mode.
pub(super) fn kind(mode: u32) -> &'static str {
    match FileType::from_raw_mode(mode) {
        FileType::RegularFile => "file",
        FileType::Directory => "directory",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plg_04_no_name_and_no_symbolic_link_leads_out_of_the_directory() {
        let around = tempfile::tempdir().unwrap();
        let inside = around.path().join("inside");
        std::fs::create_dir_all(inside.join("in/deep")).unwrap();
        std::os::unix::fs::symlink(around.path(), inside.join("out")).unwrap();
        std::os::unix::fs::symlink("in", inside.join("also-in")).unwrap();
        let root = RootDirectory::open(&inside, None).unwrap();
        for access in [FolderAccess::Traverse, FolderAccess::ListOrChange] {
            for (name, last) in [("k.csv", "k.csv"), ("in/k.csv", "k.csv"), ("in/deep/k.csv", "k.csv")] {
                assert_eq!(*root.folder_of(name, access).unwrap().1, *last.as_bytes());
            }
            for name in ["", ".", "..", "../k.csv", "/k.csv", "in/../../k.csv", "in//k.csv", "in/", "./k.csv", "a\0b"] {
                assert!(matches!(root.folder_of(name, access), Err(RemoteError::Invalid { .. })), "{name}");
            }
            for name in ["out/k.csv", "out/inside/in/k.csv", "also-in/k.csv", "also-in/deep/k.csv"] {
                let error = root.folder_of(name, access).unwrap_err();
                assert!(error.is_refusal() && error.to_string().contains("symbolic link"), "{name}: {error}");
            }
        }
    }

    #[test]
    fn a_directory_that_was_moved_or_replaced_is_no_longer_there() {
        let around = tempfile::tempdir().unwrap();
        let (path, moved) = (around.path().join("outbox"), around.path().join("moved"));
        std::fs::create_dir(&path).unwrap();
        let root = RootDirectory::open(&path, None).unwrap();
        assert_eq!(root.verify(), Ok(()));
        std::fs::rename(&path, &moved).unwrap();
        assert!(root.verify().unwrap_err().contains("cannot be reached"));
        std::fs::create_dir(&path).unwrap();
        assert!(root.verify().unwrap_err().contains("a different directory"));
    }

    #[test]
    fn del_09_a_marker_below_the_directory_is_checked_each_time() {
        let around = tempfile::tempdir().unwrap();
        let (path, marker) = (around.path(), "share/.mounted");
        std::fs::create_dir(path.join("share")).unwrap();
        let root = RootDirectory::open(path, Some(marker.to_owned())).unwrap();
        assert!(root.verify().unwrap_err().contains("is not mounted"));
        std::fs::write(path.join(marker), "").unwrap();
        assert_eq!(root.verify(), Ok(()));
        std::fs::remove_file(path.join(marker)).unwrap();
        assert!(root.verify().unwrap_err().contains("is not mounted"));
    }
}
