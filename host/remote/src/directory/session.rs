//! The single requests of a session in a directory. Each makes its blocking system calls on a separate thread.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rustix::fs::{
    AtFlags, Dir, Mode, RenameFlags, Stat, fstatfs, fstatvfs, fsync, linkat, mkdirat, renameat, renameat_with, statat,
    unlinkat,
};
use rustix::io::Errno;
use waybill_rules::job::facts::{Entry, Found, Sha256};

use super::errno::classify;
use super::limiter::DirectoryLimiter;
use super::root::{FolderAccess, RootDirectory, kind};
use crate::account::endpoint::DirectoryEndpoint;
use crate::error::{ConnectError, CreateError, RemoteError};
use crate::transport::capabilities::Capabilities;
use crate::transport::limits::SessionLimits;
use crate::transport::new_file::NewFile;
use crate::transport::open_session::{self, OpenSession, found};
use crate::transport::readable::readable;
use crate::transport::requests::{NameFilter, Transport};
use crate::transport::server_facts::{DIRECTORY_BANNER, ServerFacts};

/// A session in a destination's directory.
pub(super) type Session = OpenSession<DirectoryTransport>;

pub(super) type Inner = open_session::Inner<DirectoryTransport>;

pub(super) struct DirectoryTransport {
    root: RootDirectory,
    limiter: DirectoryLimiter,
}

type NameInFolder<'a> = (&'a OwnedFd, &'a [u8]);

#[async_trait]
impl Transport for Session {
    fn capabilities(&self) -> Capabilities {
        Capabilities { is_local: true, ..Capabilities::FOLDERS }
    }

    fn mount_point(&self) -> Option<&Path> {
        Some(self.inner.root().mount_point())
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        self.request_blocking("a check of the directory", |_| Ok(())).await
    }

    async fn stat(&self, name: &str) -> Result<Found, RemoteError> {
        let wanted = name.to_owned();
        let stat = self.request_blocking("a check of a name", move |inner| inner.stat_blocking(&wanted)).await;
        found(stat.map(|stat| entry(name.to_owned(), &stat)))
    }

    async fn list(
        &self,
        directory: &str,
        prefix: &str,
        most: usize,
        wanted: NameFilter,
    ) -> Result<Vec<Entry>, RemoteError> {
        let (directory, prefix) = (directory.trim_end_matches('/').to_owned(), prefix.to_owned());
        self.run_blocking("a listing", self.inner.limits.look, move |inner| {
            let folder = inner.transport.root.folder(&directory, FolderAccess::ListOrChange)?;
            let mut entries = Vec::new();
            for listed in Dir::read_from(&folder).map_err(classify)? {
                if entries.len() >= most {
                    break;
                }
                let listed = listed.map_err(classify)?;
                let raw = listed.file_name();
                let file_name = readable(raw.to_bytes());
                if file_name == "." || file_name == ".." || !file_name.starts_with(&prefix) {
                    continue;
                }
                let name = match directory.as_str() {
                    "" | "." => file_name.clone().into_owned(),
                    directory => format!("{directory}/{file_name}"),
                };
                if !wanted(&name) {
                    continue;
                }
                let mut entry = match statat(&folder, raw, AtFlags::SYMLINK_NOFOLLOW) {
                    Ok(found) => entry(name, &found),
                    // It went away since it was listed.
                    Err(Errno::NOENT) => continue,
                    Err(errno) => return Err(classify(errno)),
                };
                if matches!(file_name, std::borrow::Cow::Owned(_)) {
                    "other".clone_into(&mut entry.kind);
                }
                entries.push(entry);
            }
            Ok(entries)
        })
        .await
    }

    async fn create(&self, name: &str, file: NewFile) -> Result<(), CreateError> {
        self.create_file(name, file).await
    }

    async fn read(&self, name: &str, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError> {
        self.read_part(name, offset, most).await
    }

    async fn read_digest(&self, name: &str, most: u64) -> Result<(Sha256, u64), RemoteError> {
        self.read_back(name, most).await
    }

    async fn remove(&self, name: &str) -> Result<(), RemoteError> {
        let name = name.to_owned();
        self.request_blocking("a removal", move |inner| {
            let (folder, last) = inner.transport.root.folder_of(&name, FolderAccess::ListOrChange)?;
            unlinkat(&folder, &*last, AtFlags::empty()).map_err(classify)?;
            sync_folder(&folder)
        })
        .await
    }

    async fn make_directory(&self, name: &str) -> Result<(), RemoteError> {
        let name = name.to_owned();
        self.request_blocking("making a directory", move |inner| {
            let (folder, last) = inner.transport.root.folder_of(&name, FolderAccess::ListOrChange)?;
            mkdirat(&folder, &*last, FOLDER_MODE).map_err(classify)?;
            sync_folder(&folder)
        })
        .await
    }

    /// Renames in one step, and refuses an existing target. Not every file system supports that.
    async fn rename(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        self.two_names("a rename", from, to, |[(source, from), (target, to)]| {
            renameat_with(source, from, target, to, RenameFlags::NOREPLACE)
        })
        .await
    }

    /// Gives a file a second name, and refuses an existing one.
    async fn hardlink(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        self.two_names("a hard link", from, to, |[(source, from), (target, to)]| {
            linkat(source, from, target, to, AtFlags::empty())
        })
        .await
    }

    /// Renames in one step, and replaces an existing target.
    async fn posix_rename(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        self.two_names("an overwriting rename", from, to, |[(source, from), (target, to)]| {
            renameat(source, from, target, to)
        })
        .await
    }

    async fn free_bytes(&self) -> Result<Option<u64>, RemoteError> {
        let statistics = self
            .request_blocking("its free space", |inner| fstatvfs(inner.transport.root.directory()).map_err(classify))
            .await;
        match statistics {
            Ok(statistics) => Ok(Some(statistics.f_bavail.saturating_mul(statistics.f_frsize))),
            Err(error) if error.is_refusal() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn file_system(&self, folder: &str) -> Option<u64> {
        let metadata = tokio::fs::metadata(Path::new(&self.inner.facts.directory).join(folder));
        Some(tokio::time::timeout(self.inner.limits.request, metadata).await.ok()?.ok()?.dev())
    }
}

impl Session {
    /// Opens the directory. Nothing is written there.
    pub(super) async fn open(endpoint: &DirectoryEndpoint, limits: &SessionLimits) -> Result<Self, ConnectError> {
        let server = endpoint.path.display().to_string();
        let limiter = DirectoryLimiter::of(&endpoint.path);
        let permit = match limiter.acquire(limits.connect).await {
            Ok(permit) => permit,
            Err(why) => return Err(ConnectError::Unreachable { server, why }),
        };
        let wanted = endpoint.clone();
        let opening = tokio::task::spawn_blocking(move || {
            let opened = open(&wanted);
            drop(permit);
            opened
        });
        let opened = match tokio::time::timeout(limits.connect, opening).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) => Err(OpenError::Transient(format!("opening it was interrupted: {error}"))),
            Err(_) => Err(OpenError::Transient(format!("it did not answer within {} s", limits.connect.as_secs()))),
        };
        match opened {
            Ok((root, facts)) => Ok(Self::new(DirectoryTransport { root, limiter }, Arc::default(), facts, *limits)),
            Err(OpenError::Transient(why)) => Err(ConnectError::Unreachable { server, why }),
            Err(OpenError::Permanent(why)) => Err(ConnectError::Protocol { server, why }),
        }
    }

    async fn two_names(
        &self,
        what: &'static str,
        from: &str,
        to: &str,
        request: fn([NameInFolder<'_>; 2]) -> Result<(), Errno>,
    ) -> Result<(), RemoteError> {
        let (from, to) = (from.to_owned(), to.to_owned());
        self.request_blocking(what, move |inner| {
            let (source, from) = inner.transport.root.folder_of(&from, FolderAccess::ListOrChange)?;
            let (target, to) = inner.transport.root.folder_of(&to, FolderAccess::ListOrChange)?;
            request([(&source, &from), (&target, &to)]).map_err(classify)?;
            // The new name is flushed first, so that a power cut in between leaves both names rather than neither.
            sync_folder(&target)?;
            sync_folder(&source)
        })
        .await
    }

    /// Runs one blocking request within [`SessionLimits::request`].
    pub(super) async fn request_blocking<T: Send + 'static>(
        &self,
        what: &'static str,
        request: impl FnOnce(&Inner) -> Result<T, RemoteError> + Send + 'static,
    ) -> Result<T, RemoteError> {
        self.run_blocking(what, self.inner.limits.request, request).await
    }

    pub(super) async fn run_blocking<T: Send + 'static>(
        &self,
        what: &'static str,
        limit: Duration,
        request: impl FnOnce(&Inner) -> Result<T, RemoteError> + Send + 'static,
    ) -> Result<T, RemoteError> {
        self.run(what, limit, |inner| inner.blocking(request)).await
    }
}

/// Only the owner and the group have access, because delivered files hold personal data.
const FOLDER_MODE: Mode = Mode::RWXU.union(Mode::RGRP).union(Mode::XGRP);

impl Inner {
    pub(super) const fn root(&self) -> &RootDirectory {
        &self.transport.root
    }

    /// Runs a request on a thread that may block. A request whose effect is unknown ends the session.
    pub(super) async fn blocking<T: Send + 'static>(
        self: Arc<Self>,
        request: impl FnOnce(&Self) -> Result<T, RemoteError> + Send + 'static,
    ) -> Result<T, RemoteError> {
        let connection = Arc::clone(&self.connection);
        let permit = match self.transport.limiter.acquire(self.limits.connect).await {
            Ok(permit) => permit,
            Err(why) => {
                connection.fail(why.clone());
                return Err(RemoteError::NotSent { why });
            }
        };
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            self.transport.root.verify().map_err(|why| {
                self.connection.fail(why.clone());
                RemoteError::NotSent { why }
            })?;
            request(&self)
        });
        let result = task.await.unwrap_or_else(|error| Err(RemoteError::Unknown { why: error.to_string() }));
        if let Err(RemoteError::Unknown { why }) = &result {
            connection.fail(why.clone());
        }
        result
    }

    fn stat_blocking(&self, name: &str) -> Result<Stat, RemoteError> {
        let stat = self
            .transport
            .root
            .folder_of(name, FolderAccess::Traverse)
            .and_then(|(folder, last)| statat(&folder, &*last, AtFlags::SYMLINK_NOFOLLOW).map_err(classify));
        match stat {
            // The share may have been unmounted since the request began, and then the absence proves nothing.
            Err(refusal) if refusal.says_absent() => match self.transport.root.verify() {
                Ok(()) => Err(refusal),
                Err(why) => Err(RemoteError::Unknown { why }),
            },
            stat => stat,
        }
    }
}

/// Flushes a folder's entries to disk. A failure is never a refusal, because the change before it may have taken
/// effect.
pub(super) fn sync_folder(folder: &OwnedFd) -> Result<(), RemoteError> {
    match fsync(folder) {
        // Some file systems cannot flush a folder, and nothing more can be done on them.
        Ok(()) | Err(Errno::INVAL | Errno::OPNOTSUPP) => Ok(()),
        Err(errno) => {
            let why = format!("it was done but could not be written to disk: {}", std::io::Error::from(errno));
            Err(RemoteError::Unknown { why })
        }
    }
}

fn entry(name: String, found: &Stat) -> Entry {
    Entry {
        name,
        kind: kind(found.st_mode).to_owned(),
        bytes: u64::try_from(found.st_size).ok(),
        modified: u64::try_from(found.st_mtime).ok(),
    }
}

/// Why the directory cannot be used.
enum OpenError {
    /// Waiting may help.
    Transient(String),
    Permanent(String),
}

fn open(endpoint: &DirectoryEndpoint) -> Result<(RootDirectory, ServerFacts), OpenError> {
    use std::io::ErrorKind;
    if let Some(why) = waybill_systemd::write_restriction(&endpoint.path) {
        return Err(OpenError::Permanent(why));
    }
    let root = RootDirectory::open(&endpoint.path, endpoint.marker.clone()).map_err(|error| match error.kind() {
        ErrorKind::NotFound => OpenError::Permanent(
            "it does not exist; create it, mount the share, or correct `path` in destinations.toml".to_owned(),
        ),
        ErrorKind::NotADirectory => {
            OpenError::Permanent("it is not a directory; correct `path` in destinations.toml".to_owned())
        }
        ErrorKind::PermissionDenied => {
            OpenError::Permanent("this process cannot access it; give its user access".to_owned())
        }
        _ => OpenError::Transient(error.to_string()),
    })?;
    root.verify().map_err(OpenError::Transient)?;
    let Some(directory) = root.path().to_str().map(str::to_owned) else {
        return Err(OpenError::Permanent("its path is not valid UTF-8; rename it".to_owned()));
    };
    let statistics =
        fstatfs(root.directory()).map_err(|errno| OpenError::Transient(std::io::Error::from(errno).to_string()))?;
    let banner = format!("{DIRECTORY_BANNER} on {}", file_system(i128::from(statistics.f_type)));
    Ok((root, ServerFacts { banner, extensions: BTreeMap::new(), directory }))
}

/// The name of a kind of file system, by the kernel's magic number.
fn file_system(number: i128) -> String {
    let name = match number {
        0xEF53 => "ext4",
        0x5846_5342 => "XFS",
        0x9123_683E => "Btrfs",
        0x2FC1_2FC1 => "ZFS",
        0x0102_1994 => "tmpfs",
        0x794C_7630 => "overlayfs",
        0x6969 => "NFS",
        0xFF53_4D42 | 0xFE53_4D42 | 0x517B => "SMB",
        0x00C3_6400 => "CephFS",
        0x0102_1997 => "9p",
        0x6573_5546 => "FUSE",
        0x4D44 => "FAT",
        0x2011_BAB0 => "exFAT",
        number => return format!("a file system of kind {number:#x}"),
    };
    name.to_owned()
}
