//! The single requests of an SFTP session.
//!
//! Failures are classified here. An error status of the server is [`RemoteError::Refused`] with the raw code. A request
//! that never left is [`RemoteError::NotSent`]. Everything else is [`RemoteError::Unknown`], and ends the session.

use std::future::Future;

use russh_sftp::client::RawSftpSession;
use russh_sftp::client::error::Error as SftpError;
use russh_sftp::extensions::HardlinkExtension;
use russh_sftp::protocol::{FileAttributes, FileMode, Packet, Status, StatusCode};
use waybill_rules::job::facts::{Entry, Found};

use super::normalise::{ESCAPED, raw_code};
use crate::error::RemoteError;
use crate::transport::open_session::{self, OpenSession, found};
use crate::transport::server_facts::MissingFeature;

/// A session at one destination's directory on an SFTP server.
pub type Session = OpenSession<SftpTransport>;

pub(super) type Inner = open_session::Inner<SftpTransport>;

pub struct SftpTransport {
    pub(crate) access: crate::account::access::Access,
    /// The destination's directory as it is configured, before the server resolved it.
    pub(super) directory: String,
    /// The keys that the server and its jump host presented.
    pub(super) host_keys: Vec<super::pins::PresentedKey>,
    pub(super) raw: RawSftpSession,
    /// The most bytes that the server accepts in one write, if it reports a limit.
    pub(super) write_length: Option<u64>,
    /// The most bytes that the server returns in one read, if it reports a limit.
    pub(super) read_length: Option<u64>,
}

impl Session {
    /// Fails unless the server still resolves the destination's directory to the folder that this session works in.
    pub(crate) async fn ping(&self) -> Result<(), RemoteError> {
        self.request("REALPATH", |inner| async move {
            let resolved = inner.await_reply(inner.transport.raw.realpath(inner.transport.directory.clone())).await?;
            if resolved.files.first().is_some_and(|folder| folder.filename == inner.facts.directory) {
                return Ok(());
            }
            Err(RemoteError::Refused { code: None, text: "the directory leads to another folder now".to_owned() })
        })
        .await
    }

    /// False once `known_hosts_file` has lost or revoked a key that was presented for this session.
    pub(crate) fn trusts_its_host_keys(&self) -> bool {
        self.inner.transport.host_keys.iter().all(super::pins::PresentedKey::is_trusted)
    }

    /// Observes a name. The result is [`Found::Absent`] only if the server said so.
    pub async fn stat(&self, name: &str) -> Result<Found, RemoteError> {
        let is_vague = |reply: &Result<Found, RemoteError>| {
            matches!(reply, Err(RemoteError::Refused { code: Some(crate::error::FAILURE), .. }))
        };
        let reply = self.stat_once(name).await;
        if is_vague(&reply) {
            // Some servers report a missing file only as a general failure. That counts as absence if the listing lacks
            // the name and a second stat fails in the same way.
            let ((folder, _), wanted) = (name.rsplit_once('/').unwrap_or_default(), name.to_lowercase());
            let listed = self.list(folder, "", 1, move |one| one.to_lowercase() == wanted).await;
            if listed.is_ok_and(|entries| entries.is_empty()) && is_vague(&self.stat_once(name).await) {
                return Ok(Found::Absent);
            }
        }
        reply
    }

    pub(crate) async fn file_system(&self, name: &str) -> Result<u64, RemoteError> {
        let path = self.path(name);
        self.request(
            "STATVFS",
            |inner| async move { Ok(inner.await_reply(inner.transport.raw.statvfs(path)).await?.fs_id) },
        )
        .await
    }

    async fn stat_once(&self, name: &str) -> Result<Found, RemoteError> {
        let (path, name) = (self.path(name), name.to_owned());
        let reply =
            self.request("STAT", |inner| async move { inner.await_reply(inner.transport.raw.stat(path)).await }).await;
        found(reply.map(|stat| entry(name, &stat.attrs)))
    }

    pub async fn list(
        &self,
        directory: &str,
        prefix: &str,
        most: usize,
        wanted: impl Fn(&str) -> bool + Send + 'static,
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

    pub async fn make_directory(&self, name: &str) -> Result<(), RemoteError> {
        let path = self.path(name);
        self.request("MKDIR", |inner| async move {
            inner.await_reply(inner.transport.raw.mkdir(path, FileAttributes::empty())).await.map(drop)
        })
        .await
    }

    pub async fn free_bytes(&self) -> Result<Option<u64>, RemoteError> {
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

    pub async fn remove(&self, name: &str) -> Result<(), RemoteError> {
        let path = self.path(name);
        self.request(
            "REMOVE",
            |inner| async move { inner.await_reply(inner.transport.raw.remove(path)).await.map(drop) },
        )
        .await
    }

    pub async fn rename(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        let (from, to) = (self.path(from), self.path(to));
        self.request("RENAME", |inner| async move {
            inner.await_reply(inner.transport.raw.rename(from, to)).await.map(drop)
        })
        .await
    }

    pub async fn hardlink(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        self.two_names("hardlink@openssh.com", from, to).await
    }

    pub async fn posix_rename(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        self.two_names("posix-rename@openssh.com", from, to).await
    }

    /// Sends one of the two extensions that take two names and reply with a status.
    async fn two_names(&self, extension: &'static str, from: &str, to: &str) -> Result<(), RemoteError> {
        if !self.offers(extension) {
            return Err(RemoteError::NotSent { why: format!("the server does not offer {extension}") });
        }
        let names = HardlinkExtension { oldpath: self.path(from), newpath: self.path(to) };
        let data = match TryInto::<Vec<u8>>::try_into(names) {
            Ok(data) => data,
            Err(error) => return Err(RemoteError::NotSent { why: error.to_string() }),
        };
        self.request(extension, move |inner| async move {
            match inner.await_reply(inner.transport.raw.extended(extension, data)).await? {
                Packet::Status(status) if status.status_code == StatusCode::Ok => Ok(()),
                Packet::Status(status) => Err(inner.classify_status(&status).await),
                _ => Err(inner.lost("the server answered with an unexpected packet").await),
            }
        })
        .await
    }

    pub(crate) fn lacks(&self, feature: MissingFeature) -> Option<&'static str> {
        let (extension, why) = match feature {
            MissingFeature::HardLinks => ("hardlink@openssh.com", "the server does not offer hardlink@openssh.com"),
            MissingFeature::Renames => return None,
            MissingFeature::PosixRenames => {
                ("posix-rename@openssh.com", "the server does not offer posix-rename@openssh.com")
            }
        };
        (!self.offers(extension)).then_some(why)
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
    pub(super) async fn close_quietly(&self, handle: String) {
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
    let kind = attributes.permissions.map(|mode| mode & 0xF000).unwrap_or_default();
    let kind = match kind {
        kind if kind == FileMode::REG.bits() => "file",
        kind if kind == FileMode::DIR.bits() => "directory",
        // The server reports no file type.
        0 => "unknown",
        _ => "other",
    };
    Entry { name, kind: kind.to_owned(), bytes: attributes.size, modified: attributes.mtime.map(u64::from) }
}
