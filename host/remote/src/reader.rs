//! What a plugin may look at: declared names, through the host's session, without changing anything.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::CancellationToken;
use waybill_rules::job::facts::{Entry, Found};

use crate::error::RemoteError;
use crate::gate::quoted;
use crate::names::Names;
use crate::session::Session;

/// A directory is listed up to this many entries at once, as the contract says.
const MAX_ENTRIES: u32 = 1000;
/// A small file, such as an acknowledgment, is read up to this much at once, as the contract says.
const MAX_READ_BYTES: u32 = 64 * 1024;

/// A plugin's eyes. Clones see the same.
#[derive(Debug, Clone)]
pub struct Reader {
    session: Session,
    names: Arc<Names>,
    stop: CancellationToken,
    request_failed: Arc<AtomicBool>,
    /// The host has just seen that the final name is free.
    final_name_known_free: Arc<AtomicBool>,
    /// The plugin has read the delivered file, which some servers count as its download.
    read_final_name: Arc<AtomicBool>,
}

impl Reader {
    /// `stop` ends waiting with [`RemoteError::Stopped`]; the request itself still runs to its end.
    pub fn new(session: Session, names: Arc<Names>, stop: CancellationToken) -> Self {
        Self {
            session,
            names,
            stop,
            request_failed: Arc::default(),
            final_name_known_free: Arc::default(),
            read_final_name: Arc::default(),
        }
    }

    /// Passes on what the host has just observed under the final name. If the name was free, the plugin's first `stat` of it
    /// needs no request.
    #[must_use]
    pub fn with_observation(self, found: &Found) -> Self {
        // A recorded session expects the requests that it has recorded.
        let is_recorded = matches!(self.session, Session::Recorded(_));
        Self { final_name_known_free: Arc::new((*found == Found::Absent && !is_recorded).into()), ..self }
    }

    /// For the host: true if the plugin may have read the file under the final name through this reader.
    pub fn has_read_final_name(&self) -> bool {
        self.read_final_name.load(Ordering::Relaxed)
    }

    /// Host only: the last look was refused or failed, or is still waited for. What a plugin makes of that is no fault of its own.
    pub fn was_let_down(&self) -> bool {
        self.request_failed.load(Ordering::Relaxed)
    }

    /// What it may look at.
    pub fn names(&self) -> &Names {
        &self.names
    }

    /// What stands under a declared name. A look that failed is an error, never absence; a refusal is what the server says.
    pub async fn stat(&self, name: &str) -> Result<Found, RemoteError> {
        self.require_declared(name)?;
        if self.final_name_known_free.swap(false, Ordering::Relaxed) && name == self.names.final_name {
            return Ok(Found::Absent);
        }
        match self.unless_stopped(self.session.stat(name)).await {
            Err(refusal) if refusal.is_refusal() => Ok(Found::Unknown { why: refusal.to_string() }),
            result => result,
        }
    }

    /// At most `most` declared names in a directory that begin with `prefix`. What others keep there is not shown.
    pub async fn entries(&self, directory: &str, prefix: &str, most: u32) -> Result<Vec<Entry>, RemoteError> {
        if !self.names.may_list(directory) {
            return Err(RemoteError::forbidden(format!("{} is not a folder of a declared name", quoted(directory))));
        }
        let names = Arc::clone(&self.names);
        let wanted = move |name: &str| names.may_look_at(name);
        let most = most.min(MAX_ENTRIES) as usize;
        self.unless_stopped(self.session.list(directory, prefix, most, wanted)).await
    }

    /// At most `most` bytes of a declared file, from `offset`.
    pub async fn read(&self, name: &str, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError> {
        self.require_declared(name)?;
        if offset.checked_add(u64::from(most)).is_none() {
            return Err(RemoteError::Invalid { why: format!("the offset {offset} is past the end of any file") });
        }
        let is_final_name = name == self.names.final_name;
        // Set first, because the request runs to its end even if this call is dropped.
        let read_before = self.read_final_name.fetch_or(is_final_name, Ordering::Relaxed);
        let read = self.unless_stopped(self.session.read(name, offset, most.min(MAX_READ_BYTES))).await;
        if read.as_ref().is_err_and(RemoteError::is_refusal) {
            self.read_final_name.store(read_before, Ordering::Relaxed);
        }
        read
    }

    /// Host only: the beginning of one of the partner's answers, longer than any that counts.
    pub async fn answer(&self, name: &str, most: u32) -> Result<Vec<u8>, RemoteError> {
        self.require_declared(name)?;
        self.unless_stopped(self.session.read(name, 0, most)).await
    }

    /// Host only: at most `most` files in a folder that would count as the partner's answer.
    pub async fn acknowledgments(&self, folder: &str, most: u32) -> Result<Vec<String>, RemoteError> {
        let names = Arc::clone(&self.names);
        let wanted = move |name: &str| names.is_acknowledgment(name);
        let listed = self.unless_stopped(self.session.list(folder, "", most as usize, wanted)).await?;
        // A folder among them is not their answer; a server that tells no kinds may show a file so.
        let files = listed.into_iter().filter(|entry| matches!(entry.kind.as_str(), "file" | "unknown"));
        Ok(files.map(|entry| entry.name).collect())
    }

    /// A digest that the server computed, where it offers one. None of the extensions for it has one layout that
    /// servers agree on, so none is asked for: the host's own looks read back, which proves more.
    pub fn digest(&self, name: &str, _algorithm: &str) -> Result<Option<Vec<u8>>, RemoteError> {
        self.require_declared(name)?;
        Ok(None)
    }

    fn require_declared(&self, name: &str) -> Result<(), RemoteError> {
        if self.names.may_look_at(name) {
            return Ok(());
        }
        Err(RemoteError::forbidden(format!(
            "{} is neither declared in the manifest nor minted by the host",
            quoted(name)
        )))
    }

    async fn unless_stopped<T>(&self, request: impl Future<Output = Result<T, RemoteError>>) -> Result<T, RemoteError> {
        // It stays so where the call is dropped that waits.
        self.request_failed.store(true, Ordering::Relaxed);
        let result = tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(RemoteError::Stopped),
            result = request => result,
        };
        let request_failed = result.as_ref().is_err_and(|error| !error.says_absent());
        self.request_failed.store(request_failed, Ordering::Relaxed);
        result
    }
}
