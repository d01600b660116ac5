//! A plugin's read access to the partner's server. It covers only declared names, and changes nothing.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use time::OffsetDateTime;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_rules::job::facts::{Entry, Found};

use crate::error::RemoteError;
use crate::gate::quoted;
use crate::linked_file::LinkedFile;
use crate::names::Names;
use crate::partner_files::{RecentFolders, list_in, locate};
use crate::session::Session;
use crate::transport::api::{ApiReply, ApiRequest, Call};
use crate::transport::readable::raw_name;

/// The most entries in one listing, as the plugin interface promises.
const MAX_ENTRIES: u32 = 1000;
/// The most bytes in one read, as the plugin interface promises.
const MAX_READ_BYTES: u32 = 64 * 1024;

/// The plugin's read handle. Clones share their state.
#[derive(Debug, Clone)]
pub struct Reader {
    session: Session,
    names: Arc<Names>,
    stop: CancellationToken,
    request_failed: Arc<AtomicBool>,
    /// The host has just observed that the final name is free.
    final_name_known_free: Arc<AtomicBool>,
    linked: LinkedFile,
    was_told_of_link: Arc<AtomicBool>,
    /// The plugin has read the delivered file, which some servers count as its download.
    read_final_name: Arc<AtomicBool>,
    unreadable: Arc<[String]>,
}

impl Reader {
    /// When `stop` fires, calls return [`RemoteError::Stopped`]. A request that was sent still runs to its end.
    pub fn new(session: impl Into<Session>, names: Arc<Names>, stop: CancellationToken) -> Self {
        Self {
            session: session.into(),
            names,
            stop,
            request_failed: Arc::default(),
            final_name_known_free: Arc::default(),
            linked: LinkedFile::default(),
            was_told_of_link: Arc::default(),
            read_final_name: Arc::default(),
            unreadable: Arc::default(),
        }
    }

    /// Refuses reads of these triggers, whose removal is the partner's receipt.
    #[must_use]
    pub fn never_reading(self, triggers: Vec<String>) -> Self {
        Self { unreadable: triggers.into(), ..self }
    }

    /// Passes on what the host has just observed under the final name. If the name was free, the plugin's first `stat`
    /// of it needs no request.
    #[must_use]
    pub fn with_observation(self, found: &Found) -> Self {
        // A recorded session expects the requests that it has recorded.
        let is_recorded = self.session.capabilities().is_recorded;
        Self { final_name_known_free: Arc::new((*found == Found::Absent && !is_recorded).into()), ..self }
    }

    /// Lets the plugin's first `stat` of the final name be answered with what the writer has just seen there.
    #[must_use]
    pub fn beside_writer(self, linked: LinkedFile) -> Self {
        Self { linked, ..self }
    }

    /// For the host: true if the plugin may have read the file under the final name through this reader.
    pub fn has_read_final_name(&self) -> bool {
        self.read_final_name.load(Ordering::Relaxed)
    }

    /// For the host: true if the last request was refused, failed or is still running. An error that the plugin then
    /// returns was caused by the server, not by the plugin.
    pub fn was_let_down(&self) -> bool {
        self.request_failed.load(Ordering::Relaxed)
    }

    /// The names that the plugin may observe.
    pub fn names(&self) -> &Names {
        &self.names
    }

    /// Observes a declared name. A refusal becomes [`Found::Unknown`], and any other failure is an error. Neither
    /// counts as absence.
    pub async fn stat(&self, name: &str) -> Result<Found, RemoteError> {
        self.require_declared(name)?;
        if self.final_name_known_free.swap(false, Ordering::Relaxed) && name == self.names.final_name {
            return Ok(Found::Absent);
        }
        if let Some(entry) = self.linked.entry().filter(|entry| entry.name == name)
            && !self.was_told_of_link.swap(true, Ordering::Relaxed)
        {
            return Ok(Found::Present(entry));
        }
        match self.unless_stopped(self.session.stat(name)).await {
            Err(refusal) if refusal.is_refusal() => Ok(Found::Unknown { why: refusal.to_string() }),
            result => result,
        }
    }

    /// Lists at most `most` declared names in a directory that begin with `prefix`. Other files are left out.
    pub async fn entries(&self, directory: &str, prefix: &str, most: u32) -> Result<Vec<Entry>, RemoteError> {
        if !self.names.may_list(directory) {
            return Err(RemoteError::forbidden(format!("{} is not a folder of a declared name", quoted(directory))));
        }
        let names = Arc::clone(&self.names);
        let wanted = move |name: &str| names.may_look_at(name);
        let most = most.min(MAX_ENTRIES) as usize;
        self.unless_stopped(self.session.list(directory, prefix, most, wanted)).await
    }

    /// Reads at most `most` bytes of a declared file, from `offset`.
    pub async fn read(&self, name: &str, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError> {
        self.require_declared(name)?;
        if self.unreadable.iter().any(|trigger| trigger == name) {
            let why = "may not be read, because a read could remove it, and its removal is the partner's receipt";
            return Err(RemoteError::forbidden(format!("{} {why}", quoted(name))));
        }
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

    /// Sends a request to one of the routes of an API that change nothing.
    pub async fn ask(&self, route: &str, request: ApiRequest) -> Result<ApiReply, RemoteError> {
        let transport = &self.session.transport;
        let Some(route) = transport.routes().and_then(|routes| routes.look.get(route)) else {
            return Err(RemoteError::forbidden(format!("{} is not a route under [api.look]", quoted(route))));
        };
        // With its arguments, a plugin could turn a POST into a request that changes something.
        if route.method() == "POST" {
            return Err(RemoteError::forbidden("only the host may send a POST under [api.look], to fetch a result"));
        }
        if !request.body.is_empty() {
            return Err(RemoteError::forbidden("a request under [api.look] cannot have a body"));
        }
        let known = [("key", self.names.key.clone()), ("name", self.names.final_name.clone())];
        let call = Call::compose(route, &known, request, None)?;
        let reply = self.unless_stopped(async { transport.call(call).await?.whole() }).await?;
        self.request_failed.store(reply.says_unavailable() || reply.status == 401, Ordering::Relaxed);
        Ok(reply)
    }

    /// For the host: reads the first `most` bytes of an acknowledgment, without the limit that applies to plugins.
    pub async fn answer(&self, name: &str, most: u32) -> Result<Vec<u8>, RemoteError> {
        self.require_declared(name)?;
        let name = if raw_name(name).is_some() { locate(&self.session, name).await?.0 } else { name.to_owned() };
        self.unless_stopped(self.session.read(&name, 0, most)).await
    }

    /// For the host: lists at most `most` files in a folder whose names match an acknowledgment's pattern. If a level of
    /// the folder has a `*`, the folders that are dated before the attempt are left out.
    pub async fn acknowledgments(&self, folder: &str, most: u32) -> Result<Vec<String>, RemoteError> {
        let names = Arc::clone(&self.names);
        let wanted = move |name: &str| names.is_acknowledgment(name);
        // Every listing of an attempt must cover the same old folders, or an old acknowledgment could seem new.
        let began = Uuid::try_parse(&self.names.attempt).ok().and_then(|attempt| attempt.get_timestamp());
        let since = began.and_then(|began| OffsetDateTime::from_unix_timestamp(began.to_unix().0.cast_signed()).ok());
        let folders = (folder, RecentFolders { since, or_changed: false });
        let listed =
            self.unless_stopped(list_in(&self.session, folders, "", most as usize, wanted)).await?.complete()?;
        // A folder is no acknowledgment. A server that reports no file types lists files as "unknown", and a name
        // that is not UTF-8 has the kind "other".
        let files = listed.into_iter().filter(|entry| {
            matches!(entry.kind.as_str(), "file" | "unknown")
                || (entry.kind == "other" && raw_name(&entry.name).is_some())
        });
        Ok(files.map(|entry| entry.name).collect())
    }

    fn require_declared(&self, name: &str) -> Result<(), RemoteError> {
        if self.names.may_look_at(name) {
            return Ok(());
        }
        Err(RemoteError::forbidden(format!(
            "{} is neither declared in the manifest nor generated by the host",
            quoted(name)
        )))
    }

    async fn unless_stopped<T>(&self, request: impl Future<Output = Result<T, RemoteError>>) -> Result<T, RemoteError> {
        self.linked.forget();
        // Set first, so that it stays set if the caller drops this call.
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
