//! A session at one destination, over any transport. It offers the few requests that a delivery needs.
//!
//! The rest of the crate uses only these requests. Every transport keeps the same promises:
//! - Names are relative to the destination's directory, and never lead out of it.
//! - An error's variant says what is known about the request's effect, and a refusal carries one of SFTP's codes.
//! - A request without a clear reply ends the session.
//! - A request runs to its end even if its caller stops waiting.
//!
//! The futures are boxed. Otherwise every crate that awaits a request would compile all transports again.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use sha2::{Digest, Sha256 as Hasher};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use waybill_rules::job::facts::{Entry, Found, Sha256};
use waybill_spool::SpoolFile;

use crate::account::access::Account;
use crate::account::endpoint::Endpoint;
use crate::error::{ConnectError, CreateError, NO_LINKS, RemoteError};
use crate::transport::limits::SessionLimits;
use crate::transport::server_facts::{MissingFeature, ServerFacts};
use crate::{directory, objects, recorded, sftp};

/// A session. Clones share the connection, which ends with the last of them.
#[derive(Debug, Clone)]
pub enum Session {
    Sftp(sftp::Session),
    Directory(directory::Session),
    Objects(objects::Session),
    Recorded(recorded::Session),
}

/// When the partner gets a file that is being uploaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UploadVisibility {
    /// The name is there from the first request on.
    AtOnce,
    /// Only the end of the upload gives the partner the file. That end is withheld after a failure, and after
    /// `not_after`.
    AtTheEnd { not_after: Option<Instant> },
}

impl UploadVisibility {
    /// True if the upload must not be ended any more.
    pub(crate) fn is_too_late(self) -> bool {
        matches!(self, Self::AtTheEnd { not_after: Some(latest) } if latest < Instant::now())
    }
}

/// How many bytes are read from the spool at once.
const SPOOL_BLOCK: usize = 128 * 1024;

impl Session {
    /// Opens a session at the account's directory. Nothing is written there.
    ///
    /// This login is not rationed, so it is meant for a person's command. A host's own work goes through
    /// [`crate::LoginLimiter`].
    pub fn open<'a>(account: &'a Account, limits: &'a SessionLimits) -> BoxFuture<'a, Result<Self, ConnectError>> {
        Box::pin(async move {
            let Account { endpoint, access, password_methods } = account;
            match endpoint {
                Endpoint::Sftp(endpoint) => {
                    sftp::Session::open(endpoint, access, *password_methods, limits).await.map(Self::Sftp)
                }
                Endpoint::Directory(endpoint) => directory::Session::open(endpoint, limits).await.map(Self::Directory),
                Endpoint::Objects(endpoint) => {
                    objects::Session::open(endpoint, access, limits).await.map(Self::Objects)
                }
            }
        })
    }

    /// Calls [`Self::open`] for an endpoint without further options.
    pub async fn connect(endpoint: &Endpoint, limits: &SessionLimits) -> Result<Self, ConnectError> {
        Self::open(&Account::plain(endpoint), limits).await
    }

    pub fn server(&self) -> &ServerFacts {
        match self {
            Self::Sftp(session) => session.server(),
            Self::Directory(session) => session.server(),
            Self::Objects(session) => session.server(),
            Self::Recorded(session) => session.server(),
        }
    }

    /// False once a reply was lost, late or unreadable.
    pub fn is_usable(&self) -> bool {
        match self {
            Self::Sftp(session) => session.is_usable(),
            Self::Directory(session) => session.is_usable(),
            Self::Objects(session) => session.is_usable(),
            Self::Recorded(session) => session.is_usable(),
        }
    }

    /// Waits for running requests, at most for [`SessionLimits::goodbye`], and ends the connection.
    pub fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            match self {
                Self::Sftp(session) => session.close().await,
                Self::Directory(session) => session.close().await,
                Self::Objects(session) => session.close().await,
                // The caller that started the recording closes the real session.
                Self::Recorded(_) => {}
            }
        })
    }

    /// True if no clone and no request of this session is alive elsewhere.
    pub(crate) fn is_sole(&self) -> bool {
        match self {
            Self::Sftp(session) => session.is_sole(),
            Self::Directory(session) => session.is_sole(),
            Self::Objects(session) => session.is_sole(),
            // The recorder always holds a clone, but makes no requests through it.
            Self::Recorded(_) => true,
        }
    }

    /// True if the session was opened with the account's current options, and its host keys are still trusted.
    pub(crate) fn still_fits(&self, account: &Account) -> bool {
        match self {
            Self::Sftp(session) => session.inner.transport.access == account.access && session.trusts_its_host_keys(),
            Self::Objects(session) => session.inner.transport.access == account.access,
            Self::Directory(_) | Self::Recorded(_) => true,
        }
    }

    /// How long ago the session was opened.
    pub(crate) fn age(&self) -> Duration {
        match self {
            Self::Sftp(session) => session.age(),
            Self::Directory(session) => session.age(),
            Self::Objects(session) => session.age(),
            Self::Recorded(_) => Duration::ZERO,
        }
    }

    /// Fails unless the server replies, and the destination's directory is still the folder that the session works in.
    pub(crate) fn ping(&self) -> BoxFuture<'_, Result<(), RemoteError>> {
        Box::pin(async move {
            match self {
                Self::Sftp(session) => session.ping().await,
                Self::Directory(session) => session.ping().await,
                Self::Objects(session) => session.ping().await,
                Self::Recorded(session) => session.ping().await,
            }
        })
    }

    /// Observes a name. The result is [`Found::Absent`] only if the server said so.
    pub fn stat<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Found, RemoteError>> {
        Box::pin(async move {
            match self {
                Self::Sftp(session) => session.stat(name).await,
                Self::Directory(session) => session.stat(name).await,
                Self::Objects(session) => session.stat(name).await,
                Self::Recorded(session) => session.stat(name).await,
            }
        })
    }

    /// Lists at most `most` entries of a directory whose file names begin with `prefix` and that `wanted` accepts.
    /// Names are relative to the session's directory. A name that is not UTF-8 is escaped, and has the kind `other`.
    pub async fn list(
        &self,
        directory: &str,
        prefix: &str,
        most: usize,
        wanted: impl Fn(&str) -> bool + Send + 'static,
    ) -> Result<Vec<Entry>, RemoteError> {
        self.list_boxed(directory, prefix, most, Box::new(wanted)).await
    }

    fn list_boxed<'a>(
        &'a self,
        directory: &'a str,
        prefix: &'a str,
        most: usize,
        wanted: Box<dyn Fn(&str) -> bool + Send>,
    ) -> BoxFuture<'a, Result<Vec<Entry>, RemoteError>> {
        Box::pin(async move {
            match self {
                Self::Sftp(session) => session.list(directory, prefix, most, wanted).await,
                Self::Directory(session) => session.list(directory, prefix, most, wanted).await,
                Self::Objects(session) => session.list(directory, prefix, most, wanted).await,
                Self::Recorded(session) => session.list(directory, prefix, most, wanted).await,
            }
        })
    }

    pub fn make_directory<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), RemoteError>> {
        Box::pin(async move {
            match self {
                Self::Sftp(session) => session.make_directory(name).await,
                Self::Directory(session) => session.make_directory(name).await,
                Self::Objects(session) => session.make_directory(name),
                Self::Recorded(session) => session.make_directory(name).await,
            }
        })
    }

    /// How many bytes this account may still write in the destination's directory, if the server reports that.
    pub fn free_bytes(&self) -> BoxFuture<'_, Result<Option<u64>, RemoteError>> {
        Box::pin(async move {
            match self {
                Self::Sftp(session) => session.free_bytes().await,
                Self::Directory(session) => session.free_bytes().await,
                Self::Objects(_) => Ok(None),
                Self::Recorded(session) => session.free_bytes().await,
            }
        })
    }

    pub fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), RemoteError>> {
        Box::pin(async move {
            match self {
                Self::Sftp(session) => session.remove(name).await,
                Self::Directory(session) => session.remove(name).await,
                Self::Objects(session) => session.remove(name).await,
                Self::Recorded(session) => session.remove(name).await,
            }
        })
    }

    /// Renames a file. Servers differ in what they do to an existing target. A local directory refuses it.
    pub fn rename<'a>(&'a self, from: &'a str, to: &'a str) -> BoxFuture<'a, Result<(), RemoteError>> {
        Box::pin(async move {
            match self {
                Self::Sftp(session) => session.rename(from, to).await,
                Self::Directory(session) => session.rename(from, to).await,
                Self::Objects(_) => Err(objects::Session::not_offered()),
                Self::Recorded(session) => session.rename(from, to).await,
            }
        })
    }

    /// Gives a file a second name, which must be free. Some servers confirm the link without creating it.
    pub fn hardlink<'a>(&'a self, from: &'a str, to: &'a str) -> BoxFuture<'a, Result<(), RemoteError>> {
        Box::pin(async move {
            match self {
                Self::Sftp(session) => session.hardlink(from, to).await,
                Self::Directory(session) => session.hardlink(from, to).await,
                Self::Objects(_) => Err(objects::Session::not_offered()),
                Self::Recorded(session) => session.hardlink(from, to).await,
            }
        })
    }

    /// Renames a file, and replaces an existing target.
    pub fn posix_rename<'a>(&'a self, from: &'a str, to: &'a str) -> BoxFuture<'a, Result<(), RemoteError>> {
        Box::pin(async move {
            match self {
                Self::Sftp(session) => session.posix_rename(from, to).await,
                Self::Directory(session) => session.posix_rename(from, to).await,
                Self::Objects(_) => Err(objects::Session::not_offered()),
                Self::Recorded(session) => session.posix_rename(from, to).await,
            }
        })
    }

    /// Why a kind of request is not available, or `None` if it can be sent.
    pub(crate) fn lacks(&self, feature: MissingFeature) -> Option<&'static str> {
        match self {
            Self::Sftp(session) => session.lacks(feature),
            Self::Directory(_) => None,
            Self::Objects(_) => Some(NO_LINKS),
            Self::Recorded(session) => session.lacks(feature),
        }
    }

    /// True if a new file appears complete or not at all.
    pub(crate) fn creates_whole(&self) -> bool {
        match self {
            Self::Sftp(_) | Self::Directory(_) => false,
            Self::Recorded(session) => session.creates_whole(),
            Self::Objects(_) => true,
        }
    }

    /// The size limit of a file, if a single request has to carry it.
    pub(crate) fn largest_bytes(&self) -> Option<u64> {
        match self {
            Self::Sftp(_) | Self::Directory(_) => None,
            Self::Recorded(session) => session.largest_bytes(),
            Self::Objects(session) => Some(session.largest_bytes()),
        }
    }

    /// Creates a small file, which must not exist yet.
    pub fn create<'a>(&'a self, name: &'a str, content: Vec<u8>) -> BoxFuture<'a, Result<(), CreateError>> {
        Box::pin(async move {
            if let Self::Recorded(session) = self {
                return session.create(name, content).await;
            }
            let size_and_digest = (content.len() as u64, Sha256(Hasher::digest(&content).into()));
            self.create_from(name, size_and_digest, stream::iter([Ok(Bytes::from(content))]), UploadVisibility::AtOnce)
                .await
        })
    }

    /// Uploads a built file under a name that must not exist yet, and has it flushed to disk where possible. A server
    /// with a full disk may still confirm it, so the caller must check the size afterwards. When `lost` fires, no
    /// further block is sent.
    pub async fn upload(&self, name: &str, file: &SpoolFile, lost: &CancellationToken) -> Result<(), CreateError> {
        self.upload_as(name, file, lost, UploadVisibility::AtOnce).await
    }

    /// Uploads like [`Self::upload`]. `visibility` says whether the upload may be ended after a failure or a deadline.
    pub(crate) fn upload_as<'a>(
        &'a self,
        name: &'a str,
        file: &'a SpoolFile,
        lost: &'a CancellationToken,
        visibility: UploadVisibility,
    ) -> BoxFuture<'a, Result<(), CreateError>> {
        Box::pin(async move {
            if let Self::Recorded(session) = self {
                return session.upload(name, file, lost).await;
            }
            let size_and_digest = (file.bytes(), file.sha256());
            let (file, lost) = (file.clone(), lost.clone());
            let offsets = (0..file.bytes()).step_by(SPOOL_BLOCK);
            // One block is read ahead while the last one is sent.
            let blocks = stream::iter(offsets)
                .map(move |offset| {
                    let (file, lost) = (file.clone(), lost.clone());
                    async move {
                        if lost.is_cancelled() {
                            return Err(RemoteError::job_lost());
                        }
                        file.read_at(offset, SPOOL_BLOCK)
                            .await
                            .map_err(|error| RemoteError::NotSent { why: error.to_string() })
                    }
                })
                .buffered(2);
            self.create_from(name, size_and_digest, blocks, visibility).await
        })
    }

    /// Only an object store needs `size_and_digest`, which it signs before it sends the content.
    async fn create_from(
        &self,
        name: &str,
        size_and_digest: (u64, Sha256),
        blocks: impl stream::Stream<Item = Result<Bytes, RemoteError>> + Send + 'static,
        visibility: UploadVisibility,
    ) -> Result<(), CreateError> {
        match self {
            Self::Sftp(session) => session.create_from(name, blocks, visibility).await,
            Self::Directory(session) => session.create_from(name, blocks).await,
            Self::Objects(session) => {
                let (bytes, sha256) = size_and_digest;
                session.create_from(name, bytes, sha256, blocks, visibility).await
            }
            Self::Recorded(_) => Err(CreateError {
                may_exist: false,
                error: RemoteError::NotSent { why: "a recorded session is given files whole".to_owned() },
            }),
        }
    }

    /// Reads at most `most` bytes from `offset`.
    pub fn read<'a>(&'a self, name: &'a str, offset: u64, most: u32) -> BoxFuture<'a, Result<Vec<u8>, RemoteError>> {
        Box::pin(async move {
            match self {
                Self::Sftp(session) => session.read(name, offset, most).await,
                Self::Directory(session) => session.read(name, offset, most).await,
                Self::Objects(session) => session.read(name, offset, most).await,
                Self::Recorded(session) => session.read(name, offset, most).await,
            }
        })
    }

    /// Reads a file back, and returns its digest and length. Fails if it has more than `most` bytes.
    pub fn read_digest<'a>(&'a self, name: &'a str, most: u64) -> BoxFuture<'a, Result<(Sha256, u64), RemoteError>> {
        Box::pin(async move {
            match self {
                Self::Sftp(session) => session.read_digest(name, most).await,
                Self::Directory(session) => session.read_digest(name, most).await,
                Self::Objects(session) => session.read_digest(name, most).await,
                Self::Recorded(session) => session.read_digest(name, most).await,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn del_05_another_banner_or_extension_is_another_server() {
        let server = |banner: &str, extensions: &[(&str, &str)]| ServerFacts {
            banner: banner.to_owned(),
            extensions: extensions.iter().map(|(name, version)| ((*name).to_owned(), (*version).to_owned())).collect(),
            directory: "/".to_owned(),
        };
        let links = ("hardlink@openssh.com", "1");
        let first = server("SSH-2.0-A_1", &[links]).fingerprint();
        assert_eq!(ServerFacts { directory: "/in".to_owned(), ..server("SSH-2.0-A_1", &[links]) }.fingerprint(), first);
        for other in [
            server("SSH-2.0-A_2", &[links]),
            server("SSH-2.0-A_1", &[("hardlink@openssh.com", "2")]),
            server("SSH-2.0-A_1", &[]),
            server("SSH-2.0-A_1", &[links, ("fsync@openssh.com", "1")]),
        ] {
            assert_ne!(other.fingerprint(), first, "{other:?}");
        }
    }
}
