//! A session that either passes requests to a real server and records them, or replays a recording.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use futures::future::BoxFuture;
use waybill_rules::job::facts::{Entry, Found, Sha256};
use waybill_spool::SpoolFile;

use super::state::{RecordingState, ReplayDifference};
use super::step::{RecordedBytes, RecordedContent, RecordedReply, RecordedRequest, RecordedServer, RecordedStep};
use crate::error::{CreateError, RemoteError};
use crate::transport::capabilities::{Capabilities, Support};
use crate::transport::new_file::{Content, NewFile};
use crate::transport::requests::{Lifecycle, NameFilter, Transport};
use crate::transport::server_facts::{MissingFeature, ServerFacts};

/// The most bytes of one read that a recording keeps. An acknowledgment is smaller.
const MAX_RECORDED_BYTES: usize = 64 * 1024;

/// A session that records or replays. Clones share their state. The caller that starts a recording must close the real
/// session.
#[derive(Clone)]
pub struct Session {
    inner: Arc<Inner>,
}

struct Inner {
    facts: ServerFacts,
    described: RecordedServer,
    /// The real session, or `None` during a replay.
    server: Option<crate::Session>,
    state: Mutex<RecordingState>,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("server", &self.inner.facts).finish_non_exhaustive()
    }
}

impl Session {
    /// Passes requests to `server`, and records them with their replies.
    pub fn recording(server: impl Into<crate::Session>) -> Self {
        let server = server.into();
        let can = server.capabilities();
        let facts = server.server().clone();
        let features = [
            (MissingFeature::HardLinks, can.hard_links),
            (MissingFeature::Renames, can.renames),
            (MissingFeature::PosixRenames, can.posix_renames),
        ];
        let ServerFacts { banner, extensions, directory } = facts.clone();
        let described = RecordedServer {
            banner,
            extensions,
            directory,
            lacks: features
                .into_iter()
                .filter(|(_, support)| *support != Support::Offered)
                .map(|(one, _)| one)
                .collect(),
            creates_whole: can.creates_whole,
            largest_bytes: can.largest_bytes,
        };
        Self { inner: Arc::new(Inner { facts, described, server: Some(server), state: Mutex::default() }) }
    }

    /// Replays a recording.
    pub fn replaying(server: RecordedServer, steps: Vec<RecordedStep>) -> Self {
        let RecordedServer { banner, extensions, directory, .. } = server.clone();
        let facts = ServerFacts { banner, extensions, directory };
        let state = Mutex::new(RecordingState { steps, ..RecordingState::default() });
        Self { inner: Arc::new(Inner { facts, described: server, server: None, state }) }
    }

    /// The description of the server, to store with the recording.
    pub fn described(&self) -> RecordedServer {
        self.inner.described.clone()
    }

    pub fn facts(&self) -> &ServerFacts {
        &self.inner.facts
    }

    /// How many requests were made so far.
    pub fn asked(&self) -> usize {
        self.state().asked
    }

    /// The recorded steps, or why they are not a valid recording.
    pub fn recorded(&self) -> Result<Vec<RecordedStep>, String> {
        let state = self.state();
        match &state.invalid_because {
            Some(why) => Err(why.clone()),
            None if state.awaits_reply => Err("a request was not waited for".to_owned()),
            None => Ok(state.steps.clone()),
        }
    }

    /// The first difference between the replay and the recording. A recorded request that has not been made counts too,
    /// so call this after the replay has ended.
    pub fn difference(&self) -> Option<ReplayDifference> {
        let state = self.state();
        let left = || {
            let recorded = state.steps.get(state.asked)?.request.clone();
            Some(ReplayDifference { number: state.asked + 1, recorded: Some(recorded), asked: None })
        };
        state.difference.clone().or_else(left)
    }
}

impl From<Session> for crate::Session {
    fn from(recorded: Session) -> Self {
        Self::stand_in(Arc::new(recorded))
    }
}

#[async_trait]
impl Lifecycle for Session {
    fn server(&self) -> &ServerFacts {
        &self.inner.facts
    }

    fn is_usable(&self) -> bool {
        self.state().difference.is_none() && self.inner.server.as_ref().is_none_or(crate::Session::is_usable)
    }

    fn is_idle(&self) -> bool {
        !self.state().awaits_reply
    }

    /// The caller that started the recording closes the real session.
    async fn close(&self) {}
}

#[async_trait]
impl Transport for Session {
    fn capabilities(&self) -> Capabilities {
        let RecordedServer { lacks, creates_whole, largest_bytes, .. } = &self.inner.described;
        let support = |feature, why_not| Support::if_offered(!lacks.contains(&feature), why_not);
        Capabilities {
            hard_links: support(MissingFeature::HardLinks, "the recorded server offers no hard link"),
            renames: support(MissingFeature::Renames, "the recorded server offers no rename"),
            posix_renames: support(MissingFeature::PosixRenames, "the recorded server offers no POSIX rename"),
            creates_whole: *creates_whole,
            largest_bytes: *largest_bytes,
            is_recorded: true,
            ..Capabilities::FOLDERS
        }
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        match &self.inner.server {
            Some(server) => server.transport.ping().await,
            None => Ok(()),
        }
    }

    async fn stat(&self, name: &str) -> Result<Found, RemoteError> {
        let Some(server) = self.begin(RecordedRequest::Stat { name: name.to_owned() })? else {
            return match self.replayed_reply()? {
                RecordedReply::Absent => Ok(Found::Absent),
                RecordedReply::Present(entry) => Ok(Found::Present(entry.into_entry(self.built_bytes()))),
                RecordedReply::NotVisible { why } => Ok(Found::NotVisible { why }),
                RecordedReply::Unknown { why } => Ok(Found::Unknown { why }),
                other => Err(other.into_error()),
            };
        };
        let found = server.stat(name).await;
        self.record_result(&found, |found, state| match found.clone() {
            Found::Present(entry) => Ok(RecordedReply::Present(state.recorded_entry(entry))),
            Found::Absent => Ok(RecordedReply::Absent),
            Found::NotVisible { why } => Ok(RecordedReply::NotVisible { why }),
            Found::Unknown { why } => Ok(RecordedReply::Unknown { why }),
        });
        found
    }

    async fn list(
        &self,
        directory: &str,
        prefix: &str,
        most: usize,
        wanted: NameFilter,
    ) -> Result<Vec<Entry>, RemoteError> {
        let request = RecordedRequest::List { directory: directory.to_owned(), prefix: prefix.to_owned(), most };
        let Some(server) = self.begin(request)? else {
            return match self.replayed_reply()? {
                RecordedReply::Entries(entries) => {
                    let built = self.built_bytes();
                    Ok(entries.into_iter().map(|entry| entry.into_entry(built)).collect())
                }
                other => Err(other.into_error()),
            };
        };
        // `wanted` has filtered out undeclared names, so a recording never shows other people's files.
        let entries = server.transport.list(directory, prefix, most, wanted).await;
        self.record_result(&entries, |entries, state| {
            Ok(RecordedReply::Entries(entries.iter().map(|entry| state.recorded_entry(entry.clone())).collect()))
        });
        entries
    }

    async fn create(&self, name: &str, file: NewFile) -> Result<(), CreateError> {
        let request = RecordedRequest::Create { name: name.to_owned(), content: self.note_new_file(name, &file) };
        let not_created = |error| CreateError { may_exist: false, error };
        let Some(server) = self.begin(request).map_err(not_created)? else {
            return match self.replayed_reply().map_err(not_created)? {
                RecordedReply::Done => Ok(()),
                RecordedReply::Refused { code, text, may_exist } => {
                    Err(CreateError { may_exist, error: RemoteError::Refused { code, text } })
                }
                other => Err(not_created(other.into_error())),
            };
        };
        let created = server.transport.create(name, file).await;
        self.record_reply(match &created {
            Ok(()) => Ok(RecordedReply::Done),
            Err(failed) => RecordedReply::failed(&failed.error, failed.may_exist),
        });
        created
    }

    async fn make_directory(&self, name: &str) -> Result<(), RemoteError> {
        let request = RecordedRequest::MakeDirectory { name: name.to_owned() };
        self.change(request, move |server| server.transport.make_directory(name)).await
    }

    async fn remove(&self, name: &str) -> Result<(), RemoteError> {
        let request = RecordedRequest::Remove { name: name.to_owned() };
        self.change(request, move |server| server.transport.remove(name)).await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        let request = RecordedRequest::Rename { from: from.to_owned(), to: to.to_owned() };
        self.change(request, move |server| server.transport.rename(from, to)).await
    }

    async fn hardlink(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        let request = RecordedRequest::Hardlink { from: from.to_owned(), to: to.to_owned() };
        self.change(request, move |server| server.transport.hardlink(from, to)).await
    }

    async fn posix_rename(&self, from: &str, to: &str) -> Result<(), RemoteError> {
        let request = RecordedRequest::PosixRename { from: from.to_owned(), to: to.to_owned() };
        self.change(request, move |server| server.transport.posix_rename(from, to)).await
    }

    async fn free_bytes(&self) -> Result<Option<u64>, RemoteError> {
        let Some(server) = self.begin(RecordedRequest::FreeBytes)? else {
            return match self.replayed_reply()? {
                RecordedReply::FreeBytes(bytes) => Ok(bytes),
                other => Err(other.into_error()),
            };
        };
        let result = server.free_bytes().await;
        self.record_result(&result, |bytes, _| Ok(RecordedReply::FreeBytes(*bytes)));
        result
    }

    async fn read(&self, name: &str, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError> {
        let Some(server) = self.begin(RecordedRequest::Read { name: name.to_owned(), offset, most })? else {
            return match self.replayed_reply()? {
                RecordedReply::Read(RecordedBytes::Text(text)) => Ok(text.into_bytes()),
                RecordedReply::Read(RecordedBytes::Base64(text)) => data_encoding::BASE64
                    .decode(text.as_bytes())
                    .map_err(|error| RemoteError::Unknown { why: format!("the recorded session is damaged: {error}") }),
                RecordedReply::Read(RecordedBytes::Built) => self.read_built_file(offset, most).await,
                other => Err(other.into_error()),
            };
        };
        let read = server.read(name, offset, most).await;
        let built = match &read {
            Ok(bytes) => !self.is_small(name) && self.matches_built_file(bytes, offset, most).await,
            Err(_) => false,
        };
        self.record_result(&read, |bytes, _| match bytes {
            _ if built => Ok(RecordedReply::Read(RecordedBytes::Built)),
            bytes if bytes.len() <= MAX_RECORDED_BYTES => Ok(RecordedReply::Read(RecordedBytes::of(bytes))),
            bytes => Err(format!(
                "{} bytes were read of {name:?}, and a recording keeps at most {MAX_RECORDED_BYTES} of a file that is \
                 not ours",
                bytes.len()
            )),
        });
        read
    }

    async fn read_digest(&self, name: &str, most: u64) -> Result<(Sha256, u64), RemoteError> {
        let size = self.state().size(name, most);
        let Some(server) = self.begin(RecordedRequest::Digest { name: name.to_owned(), most: size })? else {
            return match self.replayed_reply()? {
                RecordedReply::Digest(RecordedContent::Other { bytes, sha256 }) => Ok((sha256, bytes)),
                answer @ RecordedReply::Digest(RecordedContent::Built) => match &self.state().built {
                    Some(file) => Ok((file.sha256(), file.bytes())),
                    None => Err(answer.into_error()),
                },
                other => Err(other.into_error()),
            };
        };
        let digest = server.read_digest(name, most).await;
        self.record_result(&digest, |(sha256, bytes), state| {
            let built = state.built.as_ref().filter(|file| (file.sha256(), file.bytes()) == (*sha256, *bytes));
            Ok(RecordedReply::Digest(match built {
                Some(_) => RecordedContent::Built,
                None => RecordedContent::Other { bytes: *bytes, sha256: *sha256 },
            }))
        });
        digest
    }
}

impl Session {
    /// Remembers which kind of file a name has, and returns what the recording keeps of its content.
    fn note_new_file(&self, name: &str, new: &NewFile) -> RecordedContent {
        let mut state = self.state();
        match &new.content {
            Content::Small(_) => {
                state.small.insert(name.to_owned());
                RecordedContent::Other { bytes: new.bytes(), sha256: new.sha256() }
            }
            Content::Built { file, .. } => {
                state.built = Some(file.clone());
                state.small.remove(name);
                RecordedContent::Built
            }
        }
    }

    /// Records or replays a request whose reply is only a confirmation or a refusal.
    fn change<'a>(
        &'a self,
        request: RecordedRequest,
        ask: impl FnOnce(&'a crate::Session) -> BoxFuture<'a, Result<(), RemoteError>> + Send + 'a,
    ) -> BoxFuture<'a, Result<(), RemoteError>> {
        Box::pin(async move {
            let Some(server) = self.begin(request)? else {
                return match self.replayed_reply()? {
                    RecordedReply::Done => Ok(()),
                    other => Err(other.into_error()),
                };
            };
            let result = ask(server).await;
            self.record_result(&result, |(), _| Ok(RecordedReply::Done));
            result
        })
    }

    /// Registers a request. While recording, it returns the real session, to which the caller sends the request. During
    /// a replay it returns `None`, and [`Self::replayed_reply`] has the reply.
    fn begin(&self, request: RecordedRequest) -> Result<Option<&crate::Session>, RemoteError> {
        let mut state = self.state();
        let not_recorded = || RemoteError::NotSent { why: "the recorded session has no such request here".to_owned() };
        if state.difference.is_some() {
            return Err(not_recorded());
        }
        state.track_rename(&request);
        let number = state.asked + 1;
        if let Some(server) = &self.inner.server {
            if state.awaits_reply && state.invalid_because.is_none() {
                state.invalid_because = Some(format!("request {number} was made before an earlier one was answered"));
            }
            // The reply is a placeholder. If the real one never replaces it, `awaits_reply` invalidates the recording.
            state.awaits_reply = true;
            state.asked = number;
            state.steps.push(RecordedStep { request, answer: RecordedReply::Done });
            return Ok(Some(server));
        }
        let recorded = state.steps.get(state.asked).map(|step| step.request.clone());
        if recorded.as_ref() == Some(&request) {
            state.asked = number;
            return Ok(None);
        }
        state.difference = Some(ReplayDifference { number, recorded, asked: Some(request) });
        Err(not_recorded())
    }

    /// The recorded reply to the request that was just registered.
    fn replayed_reply(&self) -> Result<RecordedReply, RemoteError> {
        let state = self.state();
        let step = state.asked.checked_sub(1).and_then(|at| state.steps.get(at));
        step.map(|step| step.answer.clone())
            .ok_or_else(|| RemoteError::Unknown { why: "the recording ends here".to_owned() })
    }

    fn record_result<T>(
        &self,
        result: &Result<T, RemoteError>,
        answer: impl FnOnce(&T, &RecordingState) -> Result<RecordedReply, String>,
    ) {
        let answer = match result {
            Ok(result) => answer(result, &self.state()),
            Err(error) => RecordedReply::failed(error, false),
        };
        self.record_reply(answer);
    }

    fn record_reply(&self, answer: Result<RecordedReply, String>) {
        let mut state = self.state();
        state.awaits_reply = false;
        match (answer, state.steps.last_mut()) {
            (Ok(answer), Some(step)) => step.answer = answer,
            (Ok(_), None) => {}
            (Err(why), _) => {
                state.invalid_because.get_or_insert(why);
            }
        }
    }

    fn built_bytes(&self) -> Option<u64> {
        self.state().built.as_ref().map(SpoolFile::bytes)
    }

    fn is_small(&self, name: &str) -> bool {
        self.state().small.contains(name)
    }

    /// What a read of the built file would have shown.
    async fn read_built_file(&self, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError> {
        let Some(file) = self.state().built.clone() else {
            return Err(RecordedReply::Read(RecordedBytes::Built).into_error());
        };
        let left = file.bytes().saturating_sub(offset).min(u64::from(most));
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < left {
            let at = offset + bytes.len() as u64;
            let length = usize::try_from(left - bytes.len() as u64).unwrap_or(usize::MAX);
            let block = file.read_at(at, length).await;
            let block = block.map_err(|error| RemoteError::NotSent { why: error.to_string() })?;
            if block.is_empty() {
                break;
            }
            bytes.extend_from_slice(&block);
        }
        Ok(bytes)
    }

    async fn matches_built_file(&self, read: &[u8], offset: u64, most: u32) -> bool {
        // A server may return fewer bytes than requested, but a very short match could be chance.
        const ENOUGH: usize = 16;
        let same = |bytes: Vec<u8>| bytes.starts_with(read) && (bytes.len() == read.len() || read.len() >= ENOUGH);
        !read.is_empty() && self.read_built_file(offset, most).await.is_ok_and(same)
    }

    /// Every change under this lock leaves the state consistent, so a poisoned lock is still usable.
    fn state(&self) -> MutexGuard<'_, RecordingState> {
        self.inner.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
