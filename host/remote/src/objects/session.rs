//! The single requests of a session at an object store.
//!
//! The session keeps no connection, only what was learned when it was opened. Like the other transports, it ends with
//! the first request that gets no clear reply, so that nothing follows a request that may still take effect.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use hyper::Method;
use object_store::list::PaginatedListOptions;
use object_store::path::Path;
use object_store::{GetOptions, GetRange, GetResult, ObjectMeta, ObjectStoreExt as _};
use tokio::time::Instant;
use waybill_rules::job::facts::{Entry, Found, Sha256};
use waybill_spool::FileHasher;

use super::api::StoreApi;
use super::client::{RequestContent, StoreClient, WriteRequest};
use super::failure::{ErrorReply, RequestFailure, classify, request_failure};
use super::parts::{PartSize, UploadInParts, too_late};
use crate::error::{ConnectError, CreateError, RemoteError};
use crate::transport::asked_wait::SHORT_WAIT;
use crate::transport::capabilities::Capabilities;
use crate::transport::limits::SessionLimits;
use crate::transport::new_file::NewFile;
use crate::transport::open_session::{self, OpenSession, found};
use crate::transport::requests::{NameFilter, Transport};
use crate::transport::server_facts::ServerFacts;

/// The entries in one page of a listing. S3 returns no more.
const PAGE: usize = 1000;

/// A session at a destination's bucket or container.
pub(crate) type Session = OpenSession<ObjectsTransport>;

type Inner = open_session::Inner<ObjectsTransport>;

pub(crate) struct ObjectsTransport {
    client: StoreClient,
    api: Box<dyn StoreApi>,
    /// Either empty, or ending in `/`.
    prefix: String,
    part_size: PartSize,
}

impl ObjectsTransport {
    /// `prefix` has no `/` at its end.
    pub(crate) fn new(client: StoreClient, api: Box<dyn StoreApi>, prefix: &str, part_size: PartSize) -> Self {
        Self { client, api, prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") }, part_size }
    }

    /// Opens a session by requesting a listing. Nothing is written.
    pub(crate) async fn open(self, limits: &SessionLimits) -> Result<Arc<dyn Transport>, ConnectError> {
        tokio::time::timeout(limits.request, self.probe()).await.map_err(|_| ConnectError::Unreachable {
            server: self.client.url().to_owned(),
            why: format!("no answer to a listing within {} s", limits.request.as_secs_f32()),
        })??;
        let kind = self.api.kind().in_words;
        let banner = self.client.software().map_or_else(|| kind.to_owned(), |name| format!("{kind} ({name})"));
        let facts = ServerFacts { banner, extensions: BTreeMap::new(), directory: format!("/{}", self.prefix) };
        Ok(Arc::new(Session::new(self, Arc::default(), facts, *limits)))
    }

    /// Lists a prefix that no object has, only to get a reply. A credential that may not list may still deliver.
    async fn probe(&self) -> Result<(), ConnectError> {
        self.client
            .wait()
            .obey(SHORT_WAIT)
            .await
            .map_err(|why| ConnectError::Unreachable { server: self.client.url().to_owned(), why })?;
        let options = PaginatedListOptions { max_keys: Some(1), ..PaginatedListOptions::default() };
        let prefix = format!("{}.waybill-asks-for-an-answer", self.prefix);
        let Err(error) = self.api.list(&prefix, options).await else { return Ok(()) };
        let server = self.client.url().to_owned();
        let remedy = match request_failure(&error) {
            Some(RequestFailure::Reply(reply)) if needs_a_person(reply.status) => self.api.remedy(reply),
            Some(RequestFailure::Reply(reply)) => {
                return Err(ConnectError::Unreachable { server, why: format!("it answered {reply}") });
            }
            Some(RequestFailure::NotSent(why) | RequestFailure::Interrupted(why)) => {
                return Err(ConnectError::Unreachable { server, why: why.clone() });
            }
            Some(RequestFailure::Misconfigured(why)) => Some(why.clone()),
            None => {
                let kind = self.api.kind().in_words;
                Some(format!("it does not answer like {kind} ({error}); correct `store` in destinations.toml"))
            }
        };
        remedy.map_or(Ok(()), |why| Err(ConnectError::Protocol { server, why }))
    }

    fn parts_above(&self) -> u64 {
        self.part_size.threshold(self.api.kind().largest_put)
    }
}

impl Session {
    /// Creates an object with one PUT.
    async fn put(&self, path: Path, file: NewFile) -> Result<(), CreateError> {
        let (visibility, withheld) = (file.visibility, Arc::new(OnceLock::new()));
        let blocks = file.blocks().map({
            let withheld = Arc::clone(&withheld);
            move |block| if visibility.is_too_late() { Err(withheld.get_or_init(too_late).clone()) } else { block }
        });
        let content = RequestContent { bytes: file.bytes(), sha256: Some(file.sha256()), blocks: blocks.boxed() };
        // An upload may take as long as it makes progress. The client limits each of its steps.
        let created = self
            .run("an upload", Duration::MAX, |inner| async move { inner.transport.api.put(&path, content).await })
            .await;
        created.map_err(|error| match withheld.get() {
            // The request announced its length, so no store makes an object of a part of it.
            Some(too_late) => CreateError { may_exist: false, error: too_late.clone() },
            None => CreateError::of_create_request(error),
        })
    }

    fn path(&self, name: &str) -> Result<Path, RemoteError> {
        waybill_rules::job::names::check_name(name).map_err(|error| RemoteError::Invalid { why: error.to_string() })?;
        Path::parse(format!("{}{name}", self.inner.transport.prefix))
            .map_err(|error| RemoteError::Invalid { why: format!("an object cannot have this name: {error}") })
    }
}

#[async_trait]
impl Transport for Session {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            largest_bytes: Some(self.inner.limits.largest_object),
            parts_above: Some(self.inner.transport.parts_above()),
            create_advice: Some(self.inner.transport.api.kind().create_advice),
            ..Capabilities::whole_files("an object store has no links and no renames")
        }
    }

    /// It also fails if the credential is no longer accepted, so that the next session reports that as the cause.
    async fn ping(&self) -> Result<(), RemoteError> {
        self.request("a listing", |inner| async move {
            inner.transport.probe().await.map_err(|error| RemoteError::Unknown { why: error.to_string() })
        })
        .await
    }

    async fn stat(&self, name: &str) -> Result<Found, RemoteError> {
        let path = self.path(name)?;
        let stat = self.request("a check of a name", |inner| async move { inner.head(&path).await }).await;
        found(stat.map(|meta| entry(name.to_owned(), &meta)))
    }

    async fn list(
        &self,
        directory: &str,
        prefix: &str,
        most: usize,
        wanted: NameFilter,
    ) -> Result<Vec<Entry>, RemoteError> {
        let folder = match directory.trim_end_matches('/') {
            "" | "." => String::new(),
            folder => format!("{folder}/"),
        };
        // MinIO refuses a prefix whose last part is `.` or `..`, so those are left to the filter.
        let asked = if matches!(prefix, "." | "..") { "" } else { prefix };
        let key_prefix = format!("{}{folder}{asked}", self.inner.transport.prefix);
        let beginning = format!("{folder}{prefix}");
        let wanted = move |name: &str| name.starts_with(&beginning) && wanted(name);
        self.run("a listing", self.inner.limits.look, move |inner| async move {
            inner.entries(&key_prefix, &folder, most, wanted).await
        })
        .await
    }

    /// Creates a file that must not exist yet. One request creates all of it or nothing.
    async fn create(&self, name: &str, file: NewFile) -> Result<(), CreateError> {
        let not_created = |error| CreateError { may_exist: false, error };
        let (bytes, largest) = (file.bytes(), self.inner.limits.largest_object);
        if bytes > largest {
            return Err(not_created(RemoteError::too_large(bytes, largest)));
        }
        if file.visibility.is_too_late() {
            return Err(not_created(too_late()));
        }
        if bytes > self.inner.transport.parts_above() {
            return self.create_in_parts(name, file).await;
        }
        self.put(self.path(name).map_err(not_created)?, file).await
    }

    async fn create_in_parts(&self, name: &str, file: NewFile) -> Result<(), CreateError> {
        let path = self.path(name).map_err(CreateError::of_create_request)?;
        self.run("an upload", Duration::MAX, |inner| async move {
            let (api, size) = (&*inner.transport.api, inner.transport.part_size);
            UploadInParts {
                wait: inner.transport.client.wait(),
                api,
                connection: &inner.connection,
                path: &path,
                file: &file,
                size,
            }
            .run()
            .await
        })
        .await
        .map_err(CreateError::of_create_request)
    }

    async fn read(&self, name: &str, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError> {
        let path = self.path(name)?;
        let end = offset.saturating_add(u64::from(most));
        if end == offset {
            return Ok(Vec::new());
        }
        self.request("reading", move |inner| async move {
            let options = GetOptions { range: Some(GetRange::Bounded(offset..end)), ..GetOptions::default() };
            let part = match inner.transport.api.reader().get_opts(&path, options).await {
                Ok(part) => part,
                // The file ends before this offset.
                Err(error) if error_reply(&error).is_some_and(|reply| reply.status == 416) => return Ok(Vec::new()),
                Err(error) => return Err(classify(&error)),
            };
            // A store may send more than it was asked for.
            let (mut content, mut blocks) = (Vec::new(), part.into_stream());
            while content.len() < most as usize
                && let Some(block) = blocks.next().await
            {
                content.extend_from_slice(&block.map_err(|error| classify(&error))?);
            }
            content.truncate(most as usize);
            Ok(content)
        })
        .await
    }

    async fn read_digest(&self, name: &str, most: u64) -> Result<(Sha256, u64), RemoteError> {
        let path = self.path(name)?;
        self.run("reading back", Duration::MAX, move |inner| async move {
            let whole = inner.transport.api.reader().get(&path).await.map_err(|error| classify(&error))?;
            digest(whole, most, &inner.limits).await
        })
        .await
    }

    async fn remove(&self, name: &str) -> Result<(), RemoteError> {
        let path = self.path(name)?;
        self.request("a removal", |inner| async move {
            // A store confirms the removal of a missing object, so its existence is checked first.
            inner.head(&path).await?;
            let request =
                WriteRequest { method: Method::DELETE, path: &path, query: &[], headers: Vec::new(), content: None };
            inner.transport.client.send(request).await.map(drop)
        })
        .await
    }

    /// Only validates the name, because a bucket has no folders.
    async fn make_directory(&self, name: &str) -> Result<(), RemoteError> {
        self.path(name).map(drop)
    }
}

impl Inner {
    /// Reads an object's metadata. The reply to a HEAD does not tell a missing object from a missing bucket, so a GET
    /// follows a 404.
    async fn head(&self, path: &Path) -> Result<ObjectMeta, RemoteError> {
        match self.transport.api.reader().head(path).await {
            Ok(meta) => Ok(meta),
            Err(error) if error_reply(&error).is_some_and(|reply| reply.status == 404) => {
                // If the object has appeared in between, its metadata is returned, and its bytes are not read.
                self.transport
                    .api
                    .reader()
                    .get(path)
                    .await
                    .map(|created| created.meta)
                    .map_err(|error| classify(&error))
            }
            Err(error) => Err(classify(&error)),
        }
    }

    async fn entries(
        &self,
        key_prefix: &str,
        folder: &str,
        most: usize,
        wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<Entry>, RemoteError> {
        let within = format!("{}{folder}", self.transport.prefix);
        // Names are relative to the destination. An object that only marks the folder itself is skipped.
        let name_of = |key: &Path| key.as_ref().strip_prefix(&within).map(|own| format!("{folder}{own}"));
        let (mut entries, mut page_token) = (Vec::new(), None);
        while entries.len() < most {
            let options = PaginatedListOptions {
                delimiter: Some("/".into()),
                max_keys: Some(PAGE),
                page_token,
                ..PaginatedListOptions::default()
            };
            let page = self.transport.api.list(key_prefix, options).await;
            let page = page.map_err(|error| classify(&error))?;
            for object in page.result.objects {
                let Some(name) = name_of(&object.location).filter(|name| wanted(name)) else { continue };
                entries.push(entry(name, &object));
            }
            for common_prefix in page.result.common_prefixes {
                let Some(name) = name_of(&common_prefix).filter(|name| wanted(name)) else { continue };
                entries.push(Entry { name, kind: "directory".to_owned(), bytes: None, modified: None });
            }
            page_token = page.page_token;
            if page_token.is_none() {
                break;
            }
        }
        entries.truncate(most);
        Ok(entries)
    }
}

fn error_reply(error: &object_store::Error) -> Option<&ErrorReply> {
    if let RequestFailure::Reply(reply) = request_failure(error)? { Some(reply) } else { None }
}

/// False if waiting may help against this status of a listing.
fn needs_a_person(status: u16) -> bool {
    matches!(status, 301 | 307 | 308 | 400..500) && !matches!(status, 408 | 429)
}

fn entry(name: String, meta: &ObjectMeta) -> Entry {
    Entry {
        name,
        kind: "file".to_owned(),
        bytes: Some(meta.size),
        modified: u64::try_from(meta.last_modified.timestamp()).ok().filter(|seconds| *seconds > 0),
    }
}

async fn digest(whole: GetResult, most: u64, limits: &SessionLimits) -> Result<(Sha256, u64), RemoteError> {
    let began = Instant::now();
    let shown = whole.meta.size;
    if shown > most {
        return Err(RemoteError::longer_than(most));
    }
    let (mut hash, mut bytes, mut blocks) = (FileHasher::default(), 0_u64, whole.into_stream());
    while let Some(block) = limits.next_read(blocks.next()).await? {
        let block = block.map_err(|error| classify(&error))?;
        bytes += block.len() as u64;
        if bytes > most {
            return Err(RemoteError::longer_than(most));
        }
        hash.update(&block);
        limits.check_read_back_time(began, bytes)?;
    }
    Ok((hash.finish(), bytes))
}
