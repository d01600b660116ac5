//! The requests that every transport answers.
//!
//! Each transport keeps the same promises, and `tests/suite/transports/behaviours.rs` holds it to them:
//! - Names are relative to the destination's directory, and never lead out of it.
//! - An error's variant says what is known about the request's effect, and a refusal says of which kind it is.
//! - No request whose effect matters is sent twice.
//! - A request without a clear reply ends the session.
//! - A request runs to its end even if its caller stops waiting.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::mpsc::Sender;
use waybill_rules::api::{ApiTerms, ReplyFields};
use waybill_rules::job::facts::{Entry, Found, Sha256};

use crate::error::{CreateError, Refusal, RemoteError};
use crate::transport::api::{ApiReply, Call};
use crate::transport::capabilities::{Capabilities, Support};
use crate::transport::new_file::NewFile;
use crate::transport::server_facts::ServerFacts;

/// How much one request of a download reads, where a transport has no better way.
const BLOCK_BYTES: u32 = 4 << 20;

/// Decides by its name whether an entry is listed.
pub(crate) type NameFilter = Box<dyn Fn(&str) -> bool + Send>;

/// The life of a session. A transport that builds on `OpenSession` gets it from there.
#[async_trait]
pub(crate) trait Lifecycle: std::fmt::Debug + Send + Sync {
    fn server(&self) -> &ServerFacts;

    /// False once a reply was lost, late or unreadable.
    fn is_usable(&self) -> bool;

    /// True if no request is running.
    fn is_idle(&self) -> bool;

    /// Waits for running requests, at most for [`crate::SessionLimits::goodbye`], and ends the connection.
    async fn close(&self);
}

/// An open session of one transport. A request with a default needs no code where the protocol lacks it.
#[async_trait]
pub(crate) trait Transport: Lifecycle {
    fn capabilities(&self) -> Capabilities;

    /// Fails unless the server replies, and the destination's directory is still the folder that the session works in.
    async fn ping(&self) -> Result<(), RemoteError>;

    /// Observes a name. The result is [`Found::Absent`] only if the server said so.
    async fn stat(&self, name: &str) -> Result<Found, RemoteError>;

    /// Lists at most `most` entries of a directory whose file names begin with `prefix` and that `wanted` accepts.
    /// Names are relative to the session's directory. A name that is not UTF-8 is escaped, and has the kind `other`.
    async fn list(
        &self,
        directory: &str,
        prefix: &str,
        most: usize,
        wanted: NameFilter,
    ) -> Result<Vec<Entry>, RemoteError>;

    /// For a directory of this machine, where its file system is mounted.
    fn mount_point(&self) -> Option<&std::path::Path> {
        None
    }

    /// Where an API's request to wait is noted.
    fn asked_wait(&self) -> Option<&super::asked_wait::AskedWait> {
        None
    }

    /// True if a listing has only names, so that each entry that is wanted costs further requests.
    fn asks_about_each_listed_file(&self) -> bool {
        false
    }

    /// Creates a file, and has it flushed to disk where possible. If the protocol can, it asks the server to refuse an
    /// existing name.
    async fn create(&self, name: &str, file: NewFile) -> Result<(), CreateError>;

    /// Like [`Self::create`]. It also returns the closed file, if the server has shown it in the same round trip.
    async fn create_and_stat(&self, name: &str, file: NewFile) -> Result<Option<Entry>, CreateError> {
        self.create(name, file).await.map(|()| None)
    }

    /// Creates a file in the way that those above [`Capabilities::parts_above`] take, whatever its size.
    async fn create_in_parts(&self, name: &str, file: NewFile) -> Result<(), CreateError> {
        self.create(name, file).await
    }

    /// Reads at most `most` bytes from `offset`.
    async fn read(&self, name: &str, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError>;

    /// Sends a file's blocks in order, until it ends or the receiver is dropped. `expected_bytes` only says how far to
    /// read ahead. A transport that opens files does so once, because some servers allow only one download.
    async fn download(&self, name: &str, _expected_bytes: u64, blocks: Sender<Vec<u8>>) -> Result<(), RemoteError> {
        let mut offset = 0;
        loop {
            let block = self.read(name, offset, BLOCK_BYTES).await?;
            let is_last = block.len() < BLOCK_BYTES as usize;
            if blocks.send(block).await.is_err() || is_last {
                return Ok(());
            }
            offset += u64::from(BLOCK_BYTES);
        }
    }

    /// Reads a file back, and returns its digest and length. Fails if it has more than `most` bytes.
    async fn read_digest(&self, name: &str, most: u64) -> Result<(Sha256, u64), RemoteError>;

    /// Removes a file. A missing one is refused as [`Refusal::Absent`].
    async fn remove(&self, name: &str) -> Result<(), RemoteError>;

    /// Creates a folder. The default is for a destination without folders.
    async fn make_directory(&self, name: &str) -> Result<(), RemoteError> {
        waybill_rules::job::names::check_name(name).map_err(|error| RemoteError::Invalid { why: error.to_string() })
    }

    /// Renames a file. Servers differ in what they do to an existing target.
    async fn rename(&self, _from: &str, _to: &str) -> Result<(), RemoteError> {
        Err(not_offered(self.capabilities().renames))
    }

    /// Gives a file a second name, which must be free.
    async fn hardlink(&self, _from: &str, _to: &str) -> Result<(), RemoteError> {
        Err(not_offered(self.capabilities().hard_links))
    }

    /// Like [`Self::hardlink`]. It also returns the file under its new name, if the server has shown it in the same round trip.
    async fn hardlink_and_stat(&self, from: &str, to: &str) -> Result<Option<Entry>, RemoteError> {
        self.hardlink(from, to).await.map(|()| None)
    }

    /// Renames a file, and replaces an existing target.
    async fn posix_rename(&self, _from: &str, _to: &str) -> Result<(), RemoteError> {
        Err(not_offered(self.capabilities().posix_renames))
    }

    /// Asks the server to write the folder of this name to disk, so that a power failure cannot undo a publish. The
    /// default is for a transport that flushes every change by itself, or has no such request.
    async fn flush_folder_of(&self, _name: &str) -> Result<(), RemoteError> {
        Ok(())
    }

    /// How many bytes this account may still write in the destination's directory, if the server reports that.
    async fn free_bytes(&self) -> Result<Option<u64>, RemoteError> {
        Ok(None)
    }

    /// The id of a folder's file system, if the server reports it and cannot move a file between file systems.
    async fn file_system(&self, _folder: &str) -> Option<u64> {
        None
    }

    /// The manifest's routes, if the destination is an API.
    fn routes(&self) -> Option<&Arc<ApiTerms>> {
        None
    }

    /// Sends one request to an API. Every status is a reply, and an error means that there was none.
    async fn call(&self, _call: Call) -> Result<ApiReply, RemoteError> {
        Err(not_offered(Support::Lacking("this destination is not an API")))
    }

    /// Signs a request to an API without sending it, so that a failure shows before the publish fence.
    async fn sign_ahead(&self, _call: &mut Call) -> Result<(), RemoteError> {
        Ok(())
    }

    /// Observes the final name of the delivery with this key. Only an API needs the key, or its own ids.
    async fn stat_delivery(&self, name: &str, _key: &str, _ids: &ReplyFields) -> Result<Found, RemoteError> {
        self.stat(name).await
    }

    /// False once the server's key or certificate would no longer be accepted for a new session.
    fn is_still_trusted(&self) -> bool {
        true
    }
}

fn not_offered(support: Support) -> RemoteError {
    let why = match support {
        Support::Lacking(why) => why,
        Support::Offered => "this kind of server has no such request",
    };
    RemoteError::refused(Refusal::Unsupported, why)
}
