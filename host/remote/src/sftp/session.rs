//! The single requests of an SFTP session.
//!
//! Failures are classified here. An error status of the server is [`RemoteError::Refused`] with the raw code. A request
//! that was never sent is [`RemoteError::NotSent`]. Everything else is [`RemoteError::Unknown`], and ends the session.

use std::future::Future;
use std::time::Duration;

use async_trait::async_trait;
use russh_sftp::client::RawSftpSession;
use russh_sftp::client::error::Error as SftpError;
use russh_sftp::extensions::HardlinkExtension;
use russh_sftp::protocol::{FileAttributes, FileMode, Packet, SftpHandle, Status, StatusCode};
use tokio::sync::mpsc::Sender;
use waybill_rules::job::facts::{Entry, Found, Sha256};

use super::normalise::{ESCAPED, raw_code};
use crate::error::{CreateError, Refusal, RemoteError};
use crate::transport::capabilities::{Capabilities, Support};
use crate::transport::new_file::NewFile;
use crate::transport::open_session::{self, OpenSession, found};
use crate::transport::requests::{NameFilter, Transport};

/// A session at one destination's directory on an SFTP server.
pub(super) type Session = OpenSession<SftpTransport>;

pub(super) type Inner = open_session::Inner<SftpTransport>;

pub(super) struct SftpTransport {
    /// The destination's directory as it is configured, before the server resolved it.
    pub(super) directory: String,
    /// The keys that the server and its jump host presented.
    pub(super) host_keys: Vec<super::pins::PresentedKey>,
    pub(super) raw: RawSftpSession,
    /// The most bytes that the server accepts in one write, if it reports a limit.
    pub(super) write_length: Option<u64>,
    /// The most bytes that the server returns in one read, if it reports a limit.
    pub(super) read_length: Option<u64>,
    /// The permissions that each new file must get.
    pub(super) file_mode: Option<u32>,
}

#[async_trait]
impl Transport for Session {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            hard_links: Support::if_offered(
                self.offers("hardlink@openssh.com"),
                "the server does not offer hardlink@openssh.com",
            ),
            posix_renames: Support::if_offered(
                self.offers("posix-rename@openssh.com"),
                "the server does not offer posix-rename@openssh.com",
            ),
            ..Capabilities::FOLDERS
        }
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        self.request("REALPATH", |inner| async move {
            let resolved = inner.await_reply(inner.transport.raw.realpath(inner.transport.directory.clone())).await?;
            if resolved.files.first().is_some_and(|folder| folder.filename == inner.facts.directory) {
                return Ok(());
            }
            Err(RemoteError::Refused { code: None, text: "the directory leads to another folder now".to_owned() })
        })
        .await
    }

    async fn stat(&self, name: &str) -> Result<Found, RemoteError> {
        let is_vague = |reply: &Result<Found, RemoteError>| {
            reply.as_ref().is_err_and(|error| error.refusal() == Some(Refusal::Other))
        };
        let reply = self.stat_once(name).await;
        if is_vague(&reply) {
            // Some servers report a missing file only as a general failure. That counts as absence if the listing lacks
            // the name and a second stat fails in the same way.
            let ((folder, _), wanted) = (name.rsplit_once('/').unwrap_or_default(), name.to_lowercase());
            let listed = self.list(folder, "", 1, Box::new(move |one| one.to_lowercase() == wanted)).await;
            if listed.is_ok_and(|entries| entries.is_empty()) && is_vague(&self.stat_once(name).await) {
                return Ok(Found::Absent);
            }
        }
        reply
    }

    async fn list(
        &self,
        directory: &str,
        prefix: &str,
        most: usize,
        wanted: NameFilter,
    ) -> Result<Vec<Entry>, RemoteError> {
        let path = self.path(directory);
        let (directory, prefix) = (directory.trim_end_matches('/').to_owned(), prefix.to_owned());
        self.run("READDIR", self.inner.limits.look, move |inner| async move {
            let handle = inner.await_reply(inner.transport.raw.opendir(path)).await?.handle;
            let mut entries = Vec::new();
            let read = loop {
                if entries.len() >= most {
                    break Ok(());
                }
                match inner.await_reply(inner.transport.raw.readdir(handle.clone())).await {
                    Ok(names) => entries.extend(names.files.into_iter().filter_map(|file| {
                        if file.filename == "." || file.filename == ".." || !file.filename.starts_with(&prefix) {
                            return None;
                        }
                        let name = match directory.as_str() {
                            "" | "." => file.filename,
                            directory => format!("{directory}/{}", file.filename),
                        };
                        let mut entry = entry(name, &file.attrs);
                        if file.longname == ESCAPED {
                            entry.kind = String::from("other");
                        }
                        wanted(&entry.name).then_some(entry)
                    })),
                    Err(RemoteError::Refused { code: Some(END_OF_FILE), .. }) => break Ok(()),
                    Err(error) => break Err(error),
                }
            };
            inner.close_quietly(handle).await;
            entries.truncate(most);
            read.map(|()| entries)
        })
        .await
    }

    async fn create(&self, name: &str, file: NewFile) -> Result<(), CreateError> {
        self.create_file(name, file, false).await.map(drop)
    }

    async fn create_and_stat(&self, name: &str, file: NewFile) -> Result<Option<Entry>, CreateError> {
        Ok(self.create_file(name, file, true).await?.map(|shown| entry(name.to_owned(), &shown)))
    }

    async fn read(&self, name: &str, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError> {
        self.read_part(name, offset, most).await
    }

    async fn download(&self, name: &str, expected_bytes: u64, blocks: Sender<Vec<u8>>) -> Result<(), RemoteError> {
        self.read_whole(name, expected_bytes, blocks).await
    }

    async fn read_digest(&self, name: &str, most: u64) -> Result<(Sha256, u64), RemoteError> {
        self.read_back(name, most).await
    }

    async fn remove(&self, name: &str) -> Result<(), RemoteError> {
        let path = self.path(name);
        self.request(
            "REMOVE",
            |inner| async move { inner.await_reply(inner.transport.raw.remove(path)).await.map(drop) },
        )
        .await
    }

    async fn make_directory(&self, name: &str) -> Result<(), RemoteError> {
        let path = self.path(name);
        self.request("MKDIR", |inner| async move {
            inner.await_reply(inner.transport.raw.mkdir(path, FileAttributes::empty())).await.map(drop)
        })
        .await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        let (from, to) = (self.path(from), self.path(to));
        self.request("RENAME", |inner| async move {
            inner.await_reply(inner.transport.raw.rename(from, to)).await.map(drop)
        })
        .await
    }

    async fn hardlink(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        self.two_names("hardlink@openssh.com", from, to, false).await.map(drop)
    }

    async fn hardlink_and_stat(&self, from: &str, to: &str) -> Result<Option<Entry>, RemoteError> {
        let shown = self.two_names("hardlink@openssh.com", from, to, self.inner.keeps_order()).await?;
        Ok(shown.map(|shown| entry(to.to_owned(), &shown)))
    }

    async fn posix_rename(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        self.two_names("posix-rename@openssh.com", from, to, false).await.map(drop)
    }

    async fn flush_folder_of(&self, name: &str) -> Result<(), RemoteError> {
        if !self.offers("fsync@openssh.com") {
            let why = "the server does not offer fsync, or `fsync = false` is set".to_owned();
            return Err(RemoteError::NotSent { why });
        }
        let path = self.path(name.rsplit_once('/').unwrap_or_default().0);
        self.run("fsync", Duration::MAX, |inner| inner.flush_folder(path)).await
    }

    async fn free_bytes(&self) -> Result<Option<u64>, RemoteError> {
        if !self.offers("statvfs@openssh.com") {
            return Ok(None);
        }
        let path = self.path("");
        let reported = self
            .request("STATVFS", |inner| async move { inner.await_reply(inner.transport.raw.statvfs(path)).await })
            .await;
        match reported {
            Ok(reported) => Ok(Some(reported.blocks_avail.saturating_mul(reported.fragment_size))),
            Err(error) if error.is_refusal() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn file_system(&self, folder: &str) -> Option<u64> {
        // Other servers may copy a file between file systems, so the id says nothing there.
        if !self.inner.facts.banner.contains("OpenSSH") {
            return None;
        }
        let path = self.path(folder);
        let reported =
            self.request("STATVFS", |inner| async move { inner.await_reply(inner.transport.raw.statvfs(path)).await });
        Some(reported.await.ok()?.fs_id)
    }

    /// `known_hosts_file` may have lost or revoked a key that was presented for this session.
    fn is_still_trusted(&self) -> bool {
        self.inner.transport.host_keys.iter().all(super::pins::PresentedKey::is_trusted)
    }
}

impl Session {
    async fn stat_once(&self, name: &str) -> Result<Found, RemoteError> {
        let (path, name) = (self.path(name), name.to_owned());
        let reply =
            self.request("STAT", |inner| async move { inner.await_reply(inner.transport.raw.stat(path)).await }).await;
        found(reply.map(|stat| entry(name, &stat.attrs)))
    }

    /// Sends one of the two extensions that take two names and reply with a status.
    async fn two_names(
        &self,
        extension: &'static str,
        from: &str,
        to: &str,
        with_stat: bool,
    ) -> Result<Option<FileAttributes>, RemoteError> {
        if !self.offers(extension) {
            return Err(RemoteError::NotSent { why: format!("the server does not offer {extension}") });
        }
        let names = HardlinkExtension { oldpath: self.path(from), newpath: self.path(to) };
        let data = match TryInto::<Vec<u8>>::try_into(names) {
            Ok(data) => data,
            Err(error) => return Err(RemoteError::NotSent { why: error.to_string() }),
        };
        let observed = with_stat.then(|| self.path(to));
        // Each request has its own time limit, so that a missing reply to the stat does not hide the first reply.
        self.run(extension, Duration::MAX, move |inner| async move {
            let request =
                inner.reply_within(extension, inner.limits.request, inner.transport.raw.extended(extension, data));
            let (reply, shown) = futures::join!(request, inner.stat_behind(observed, inner.limits.request));
            match reply? {
                Packet::Status(status) if status.status_code == StatusCode::Ok => Ok(shown),
                Packet::Status(status) => Err(inner.classify_status(&status).await),
                _ => Err(inner.lost("the server answered with an unexpected packet").await),
            }
        })
        .await
    }

    fn offers(&self, extension: &str) -> bool {
        self.inner.facts.extensions.contains_key(extension)
    }

    pub(super) fn path(&self, name: &str) -> String {
        match name {
            "" | "." => self.inner.facts.directory.clone(),
            name => format!("{}/{name}", self.inner.facts.directory.trim_end_matches('/')),
        }
    }
}

/// `SSH_FX_EOF`.
pub(super) const END_OF_FILE: u32 = 1;
/// `SSH_FX_NO_CONNECTION` and `SSH_FX_CONNECTION_LOST`, which a gateway sends for a server behind it.
const NO_CONNECTION: u32 = 6;
const CONNECTION_LOST: u32 = 7;

impl Inner {
    /// True if a request can follow another without waiting for its reply. Only OpenSSH's own server is known to carry out
    /// all requests in their order. The extension tells it from another program behind `sshd`.
    pub(super) fn keeps_order(&self) -> bool {
        self.facts.banner.contains("OpenSSH") && self.facts.extensions.contains_key("lsetstat@openssh.com")
    }

    /// Sends a stat without waiting for the reply to the previous request. If it yields no file, the caller makes its
    /// own stat.
    pub(super) async fn stat_behind(&self, path: Option<String>, limit: Duration) -> Option<FileAttributes> {
        Some(self.reply_within("STAT", limit, self.transport.raw.stat(path?)).await.ok()?.attrs)
    }

    pub(super) async fn reply_within<T>(
        &self,
        what: &str,
        limit: Duration,
        request: impl Future<Output = Result<T, SftpError>>,
    ) -> Result<T, RemoteError> {
        let Ok(result) = tokio::time::timeout(limit, self.await_reply(request)).await else {
            let why = format!("no answer to {what} within {} s", limit.as_secs_f32());
            return Err(self.connection.fail_unknown(why));
        };
        result
    }

    /// Waits for one reply, and classifies its failure.
    pub(super) async fn await_reply<T>(
        &self,
        request: impl Future<Output = Result<T, SftpError>>,
    ) -> Result<T, RemoteError> {
        match request.await {
            Ok(reply) => Ok(reply),
            Err(SftpError::Status(status)) => Err(self.classify_status(&status).await),
            // These two are raised before the request is queued.
            Err(SftpError::Limited(why)) => Err(RemoteError::NotSent { why }),
            Err(SftpError::UnexpectedBehavior(text)) if text == "session closed" => {
                self.connection.fail("the SFTP channel is closed");
                Err(RemoteError::NotSent { why: self.connection.cause().to_owned() })
            }
            Err(error) => Err(self.lost(&error.to_string()).await),
        }
    }

    /// Classifies an error status. A gateway that lost its connection has not refused: the server behind it may have
    /// carried out the request.
    async fn classify_status(&self, status: &Status) -> RemoteError {
        match refused(status) {
            RemoteError::Refused { code: Some(NO_CONNECTION | CONNECTION_LOST), text } => {
                self.lost(&format!("the server lost its connection to the storage behind it: {text}")).await
            }
            refusal => refusal,
        }
    }

    /// Ends the session because a reply will not come or cannot be read.
    pub(super) async fn lost(&self, noticed: &str) -> RemoteError {
        self.connection.fail_unknown(self.connection.cause_or(noticed).await)
    }

    /// Closes a handle that was only read from, and ignores any failure.
    pub(super) async fn close_quietly(&self, handle: SftpHandle) {
        // No reply can arrive on a connection that is down.
        if !self.connection.is_up() {
            return;
        }
        let reply = tokio::time::timeout(self.limits.goodbye, self.await_reply(self.transport.raw.close(handle))).await;
        if !matches!(reply, Ok(Ok(_))) {
            tracing::debug!(answer = ?reply, "a handle that was only read from was not closed");
        }
    }
}

/// Converts an error status to a refusal, with the raw code that the normaliser preserved.
pub(super) fn refused(status: &Status) -> RemoteError {
    let code = raw_code(&status.language_tag).unwrap_or(status.status_code as u32);
    let words: String = status.error_message.chars().filter(|char| !char.is_control()).take(300).collect();
    RemoteError::Refused {
        code: Some(code),
        text: if words.is_empty() { status.status_code.to_string() } else { words },
    }
}

fn entry(name: String, attributes: &FileAttributes) -> Entry {
    let kind = attributes.permissions.map_or_default(|mode| mode & 0xF000);
    let kind = match kind {
        kind if kind == FileMode::REG.bits() => "file",
        kind if kind == FileMode::DIR.bits() => "directory",
        // The server reports no file type.
        0 => "unknown",
        _ => "other",
    };
    Entry { name, kind: kind.to_owned(), bytes: attributes.size, modified: attributes.mtime.map(u64::from) }
}
