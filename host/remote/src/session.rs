//! A session at one destination, over any transport. It offers the few requests that a delivery needs.
//!
//! The rest of the host uses only these requests and [`Capabilities`]. `transport/requests.rs` says what every transport
//! promises about them.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc::Sender;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use waybill_rules::api::ReplyFields;
use waybill_rules::job::facts::{Entry, Found, Sha256};
use waybill_spool::SpoolFile;

use crate::account::endpoint::Endpoint;
use crate::account::handle::Account;
use crate::error::{ConnectError, CreateError, RemoteError};
use crate::transport::capabilities::Capabilities;
use crate::transport::limits::SessionLimits;
use crate::transport::new_file::{Content, NewFile, UploadVisibility};
use crate::transport::requests::Transport;
use crate::transport::server_facts::ServerFacts;

/// A session. Clones share the connection, which ends with the last of them.
#[derive(Debug, Clone)]
pub struct Session {
    pub(crate) transport: Arc<dyn Transport>,
    /// The account that it was opened with, and when. A recorded session has none.
    opened: Option<(Account, Instant)>,
    /// The key of the delivery whose names are observed.
    key: Option<Arc<str>>,
    /// The ids that an API has given for that delivery.
    fields: Arc<ReplyFields>,
    /// When it was last given back to a [`crate::SessionCache`].
    pub(crate) given_back: Option<Instant>,
    /// When it last replied to a ping.
    pub(crate) pinged: Option<Instant>,
}

impl Session {
    /// Opens a session at the account's directory. Nothing is written there.
    ///
    /// This login bypasses the login limiter, so it is meant for a person's command. A host's own work goes through
    /// [`crate::LoginLimiter`].
    pub async fn open(account: &Account, limits: &SessionLimits) -> Result<Self, ConnectError> {
        let transport = account.connector.open(limits).await?;
        Ok(Self {
            transport,
            opened: Some((account.clone(), Instant::now())),
            key: None,
            fields: Arc::default(),
            given_back: None,
            pinged: None,
        })
    }

    /// Calls [`Self::open`] for an endpoint without further options.
    pub async fn connect(endpoint: &Endpoint, limits: &SessionLimits) -> Result<Self, ConnectError> {
        Self::open(&Account::plain(endpoint), limits).await
    }

    /// A session that stands in for one of any account, and never gets old.
    pub(crate) fn stand_in(transport: Arc<dyn Transport>) -> Self {
        Self { transport, opened: None, key: None, fields: Arc::default(), given_back: None, pinged: None }
    }

    /// Says which delivery the following observations are about. An API is asked by the key.
    #[must_use]
    pub fn for_delivery(self, key: &str) -> Self {
        Self { key: Some(key.into()), fields: Arc::default(), ..self }
    }

    /// Adds the ids that an API has given to one attempt of that delivery.
    #[must_use]
    pub fn with_fields(self, fields: ReplyFields) -> Self {
        Self { fields: Arc::new(fields), ..self }
    }

    pub fn fields(&self) -> &ReplyFields {
        &self.fields
    }

    pub fn server(&self) -> &ServerFacts {
        self.transport.server()
    }

    /// For a directory of this machine, where its file system is mounted.
    pub fn mount_point(&self) -> Option<&std::path::Path> {
        self.transport.mount_point()
    }

    pub fn capabilities(&self) -> Capabilities {
        self.transport.capabilities()
    }

    /// False once a reply was lost, late or unreadable.
    pub fn is_usable(&self) -> bool {
        self.transport.is_usable()
    }

    /// True while the time lasts for which the server has asked us to wait.
    pub fn is_asked_to_wait(&self) -> bool {
        self.transport.asked_wait().is_some_and(|wait| wait.left().is_some())
    }

    /// Waits for running requests, at most for [`SessionLimits::goodbye`], and ends the connection.
    pub async fn close(&self) {
        self.transport.close().await;
    }

    /// True if no clone and no request of this session is alive elsewhere.
    pub(crate) fn is_sole(&self) -> bool {
        // The recorder always holds a clone, but makes no requests through it.
        self.capabilities().is_recorded || (Arc::strong_count(&self.transport) == 1 && self.transport.is_idle())
    }

    /// True if the session was opened with this account less than `age` ago, and its server is still trusted.
    pub(crate) fn still_fits(&self, account: &Account, age: Duration) -> bool {
        self.opened.as_ref().is_none_or(|(opened_with, at)| opened_with == account && at.elapsed() < age)
            && self.transport.is_still_trusted()
    }

    /// Observes a name. The result is [`Found::Absent`] only if the server said so.
    pub async fn stat(&self, name: &str) -> Result<Found, RemoteError> {
        match &self.key {
            Some(key) => self.transport.stat_delivery(name, key, &self.fields).await,
            None => self.transport.stat(name).await,
        }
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
        self.transport.list(directory, prefix, most, Box::new(wanted)).await
    }

    /// True if each entry that a listing returns costs requests of its own.
    pub fn asks_about_each_listed_file(&self) -> bool {
        self.transport.asks_about_each_listed_file()
    }

    pub async fn make_directory(&self, name: &str) -> Result<(), RemoteError> {
        self.transport.make_directory(name).await
    }

    /// How many bytes this account may still write in the destination's directory, if the server reports that.
    pub async fn free_bytes(&self) -> Result<Option<u64>, RemoteError> {
        self.transport.free_bytes().await
    }

    pub async fn remove(&self, name: &str) -> Result<(), RemoteError> {
        self.transport.remove(name).await
    }

    /// Renames a file. Servers differ in what they do to an existing target. A local directory refuses it.
    pub async fn rename(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        self.transport.rename(from, to).await
    }

    /// Asks the server to write the folder of a published name to disk, where it can. A failure says nothing about the
    /// publish, so it is only logged.
    #[doc(hidden)]
    pub async fn flush_folder_of(&self, name: &str) {
        if let Err(error) = self.transport.flush_folder_of(name).await {
            tracing::debug!(%error, "the server did not flush the folder of a published file");
        }
    }

    /// Gives a file a second name, which must be free. Some servers confirm the link without creating it.
    pub async fn hardlink(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        self.transport.hardlink(from, to).await
    }

    /// Renames a file, and replaces an existing target.
    pub async fn posix_rename(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        self.transport.posix_rename(from, to).await
    }

    /// Creates a small file, which must not exist yet.
    pub async fn create(&self, name: &str, content: Vec<u8>) -> Result<(), CreateError> {
        let file = NewFile { content: Content::Small(content.into()), visibility: UploadVisibility::AtOnce };
        self.transport.create(name, file).await
    }

    /// Uploads a built file under a name that must not exist yet, and has it flushed to disk where possible. A server
    /// with a full disk may still confirm it, so the caller must check the size afterwards. When `lost` fires, no
    /// further block is sent.
    pub async fn upload(&self, name: &str, file: &SpoolFile, lost: &CancellationToken) -> Result<(), CreateError> {
        self.upload_as(name, file, lost, UploadVisibility::AtOnce).await
    }

    /// Uploads like [`Self::upload`]. It also returns the closed file, if the server has shown it in the same round trip.
    pub(crate) async fn upload_and_stat(
        &self,
        name: &str,
        file: &SpoolFile,
        lost: &CancellationToken,
    ) -> Result<Option<Entry>, CreateError> {
        let content = Content::Built { file: file.clone(), lost: lost.clone() };
        self.transport.create_and_stat(name, NewFile { content, visibility: UploadVisibility::AtOnce }).await
    }

    /// Uploads like [`Self::upload`]. `visibility` says whether the upload may be ended after a failure or a deadline.
    pub(crate) async fn upload_as(
        &self,
        name: &str,
        file: &SpoolFile,
        lost: &CancellationToken,
        visibility: UploadVisibility,
    ) -> Result<(), CreateError> {
        let content = Content::Built { file: file.clone(), lost: lost.clone() };
        self.transport.create(name, NewFile { content, visibility }).await
    }

    /// Reads at most `most` bytes from `offset`.
    pub async fn read(&self, name: &str, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError> {
        self.transport.read(name, offset, most).await
    }

    /// Sends a file's blocks in order, until it ends or the receiver is dropped. `expected_bytes` only says how far to
    /// read ahead.
    pub async fn download(&self, name: &str, expected_bytes: u64, blocks: Sender<Vec<u8>>) -> Result<(), RemoteError> {
        self.transport.download(name, expected_bytes, blocks).await
    }

    /// Reads a file back, and returns its digest and length. Fails if it has more than `most` bytes.
    pub async fn read_digest(&self, name: &str, most: u64) -> Result<(Sha256, u64), RemoteError> {
        self.transport.read_digest(name, most).await
    }
}
