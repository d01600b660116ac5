//! The trait for the requests that differ between the kinds of object store, S3 and Azure.

use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use object_store::list::{PaginatedListOptions, PaginatedListResult};
use object_store::path::Path;
use object_store::{ObjectStore, RetryConfig};

use super::client::RequestContent;
use super::failure::ErrorReply;
use crate::error::RemoteError;
use crate::transport::new_file::NewFile;

/// The requests of one bucket or container. Each method sends at most one.
#[async_trait]
pub(crate) trait StoreApi: Send + Sync {
    fn kind(&self) -> StoreKind;

    /// The library's client, which is used only to read.
    fn reader(&self) -> &dyn ObjectStore;

    /// One page of the objects and folders whose keys begin with `prefix`.
    async fn list(&self, prefix: &str, options: PaginatedListOptions) -> object_store::Result<PaginatedListResult>;

    /// Returns what a person must do if a listing is refused with this reply, or `None` if the credential merely lacks
    /// the permission to list.
    fn remedy(&self, reply: &ErrorReply) -> Option<String>;

    /// Creates an object in one request, unless the name is taken.
    async fn put(&self, path: &Path, content: RequestContent) -> Result<(), RemoteError>;

    /// Begins an upload in parts, and returns its id.
    async fn begin_upload(&self, path: &Path) -> Result<String, RemoteError>;

    /// Uploads one part, which nobody can read yet. Returns its element for the list that [`Self::join_parts`] sends.
    async fn put_part(&self, upload: Upload<'_>, part: &Part, file: &NewFile) -> Result<String, RemoteError>;

    /// Creates the object from its parts, unless the name is taken.
    async fn join_parts(&self, upload: Upload<'_>, list: &str) -> Result<(), RemoteError>;

    /// Asks the store to drop the parts. Its reply says nothing about whether they were joined.
    async fn abort_upload(&self, upload: Upload<'_>) -> Result<(), RemoteError>;
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct StoreKind {
    /// The store's name. The server's banner begins with it, and stored server checks depend on that banner.
    pub in_words: &'static str,
    /// The most bytes that one request can create an object from.
    pub largest_put: u64,
    /// What to look at if the store refuses to create a file.
    pub create_advice: &'static str,
}

/// An upload in parts that has begun.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Upload<'a> {
    pub path: &'a Path,
    pub id: &'a str,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Part {
    /// The first part has the number 1.
    pub number: u64,
    pub bytes: Range<u64>,
}

impl Part {
    pub(crate) fn content(&self, file: &NewFile) -> RequestContent {
        let blocks = file.blocks_in(self.bytes.clone());
        RequestContent { bytes: self.bytes.end - self.bytes.start, sha256: None, blocks }
    }
}

/// Turns the library's retries off. The host decides itself when to try again.
pub(crate) fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, retry_timeout: Duration::ZERO, ..RetryConfig::default() }
}
