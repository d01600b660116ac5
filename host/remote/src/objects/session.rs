//! The single requests of a session at a bucket.
//!
//! The session keeps no connection, only what was learned when it was opened. Like the other transports, it ends with
//! the first request that gets no clear reply, so that nothing follows a request that may still take effect.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{
    Extensions, GetOptions, GetRange, GetResult, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, PutMode,
    PutOptions, PutPayload, RetryConfig,
};
use sha2::{Digest as _, Sha256 as Hasher};
use tokio::time::Instant;
use waybill_rules::job::facts::{Entry, Found, Sha256};

use super::client::{RequestContent, StoreClient};
use super::credentials::Credentials;
use super::failure::{ErrorReply, RequestFailure, classify, request_failure};
use crate::account::access::Access;
use crate::account::endpoint::ObjectsEndpoint;
use crate::error::{ConnectError, CreateError, RemoteError};
use crate::transport::capabilities::Capabilities;
use crate::transport::limits::SessionLimits;
use crate::transport::new_file::NewFile;
use crate::transport::open_session::{self, OpenSession, found};
use crate::transport::requests::{NameFilter, Transport};
use crate::transport::server_facts::ServerFacts;

/// The entries in one page of a listing. No store returns more.
const PAGE: usize = 1000;

/// A session at a destination's bucket.
pub(super) type Session = OpenSession<ObjectsTransport>;

type Inner = open_session::Inner<ObjectsTransport>;

pub(super) struct ObjectsTransport {
    store: AmazonS3,
    /// Either empty, or ending in `/`.
    prefix: String,
}

impl Session {
    /// Opens a session by requesting a listing. Nothing is written.
    pub(super) async fn open(
        endpoint: &ObjectsEndpoint,
        access: &Access,
        limits: &SessionLimits,
    ) -> Result<Self, ConnectError> {
        let server = endpoint.server();
        let misconfigured = |why: String| ConnectError::Protocol { server: server.clone(), why };
        let client =
            StoreClient::new(endpoint, access, Credentials::of(endpoint, access)?, *limits).map_err(misconfigured)?;
        let store = AmazonS3Builder::new()
            .with_endpoint(endpoint.address.to_string())
            .with_bucket_name(&endpoint.bucket)
            .with_region(&endpoint.region)
            // The client signs each request, because only it knows the content's digest.
            .with_skip_signature(true)
            .with_http_connector(client.clone())
            // A repeated PUT whose first try took effect would get the reply "exists already".
            .with_retry(RetryConfig { max_retries: 0, retry_timeout: Duration::ZERO, ..RetryConfig::default() })
            // Not every store supports the bulk request.
            .with_disable_bulk_delete(true)
            .build()
            .map_err(|error| misconfigured(error.to_string()))?;
        let prefix = if endpoint.prefix.is_empty() { String::new() } else { format!("{}/", endpoint.prefix) };
        let probed = tokio::time::timeout(limits.request, probe(&store, &prefix)).await;
        match probed {
            Ok(Ok(())) => {}
            Ok(Err(error)) => check_probe_error(&error, endpoint, &server, access.bucket.role.is_some())?,
            Err(_) => {
                let why = format!("no answer to a listing within {} s", limits.request.as_secs_f32());
                return Err(ConnectError::Unreachable { server, why });
            }
        }
        let banner = client.software().map_or_else(|| "an S3 store".to_owned(), |name| format!("an S3 store ({name})"));
        let facts = ServerFacts { banner, extensions: BTreeMap::new(), directory: format!("/{prefix}") };
        Ok(Self::new(ObjectsTransport { store, prefix }, Arc::default(), facts, *limits))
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
        let largest_bytes = Some(self.inner.limits.largest_object);
        Capabilities { largest_bytes, ..Capabilities::whole_files("an object store has no links and no renames") }
    }

    async fn ping(&self) -> Result<(), RemoteError> {
        let result = self
            .request("a listing", |inner| async move {
                probe(&inner.transport.store, &inner.transport.prefix).await.map_err(|error| classify(&error))
            })
            .await;
        match result {
            // A refusal also shows that the store is reachable, and not every credential may list.
            Err(refusal) if refusal.is_refusal() => Ok(()),
            result => result,
        }
    }

    async fn stat(&self, name: &str) -> Result<Found, RemoteError> {
        let path = self.path(name)?;
        let stat = self.request("a look", |inner| async move { inner.head(&path).await }).await;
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
        let key_prefix = format!("{}{folder}{prefix}", self.inner.transport.prefix);
        self.run("a listing", self.inner.limits.look, move |inner| async move {
            inner.entries(&key_prefix, &folder, most, wanted).await
        })
        .await
    }

    /// Creates a file that must not exist yet. One request creates all of it or nothing.
    async fn create(&self, name: &str, file: NewFile) -> Result<(), CreateError> {
        let (bytes, visibility) = (file.bytes(), file.visibility);
        let not_created = |error| CreateError { may_exist: false, error };
        let path = self.path(name).map_err(not_created)?;
        let largest = self.inner.limits.largest_object;
        if bytes > largest {
            return Err(not_created(RemoteError::too_large(bytes, largest)));
        }
        let too_late = || RemoteError::NotSent { why: "the job's `not_after` passed during the upload".to_owned() };
        if visibility.is_too_late() {
            return Err(not_created(too_late()));
        }
        let withheld = Arc::new(std::sync::OnceLock::new());
        let blocks = file.blocks().map({
            let withheld = Arc::clone(&withheld);
            move |block| if visibility.is_too_late() { Err(withheld.get_or_init(too_late).clone()) } else { block }
        });
        let content = RequestContent::new(bytes, file.sha256(), blocks.boxed());
        // An upload may take as long as it makes progress. The client limits each of its steps.
        let created = self
            .run("an upload", Duration::MAX, |inner| async move {
                let mut extensions = Extensions::new();
                extensions.insert(content);
                let options = PutOptions { mode: PutMode::Create, extensions, ..PutOptions::default() };
                let put = inner.transport.store.put_opts(&path, PutPayload::default(), options).await;
                put.map(drop).map_err(|error| classify(&error))
            })
            .await;
        created.map_err(|error| match withheld.get() {
            // The request announced its length and its digest, so no store makes an object of a part of it.
            Some(too_late) => not_created(too_late.clone()),
            None => CreateError::of_create_request(error),
        })
    }

    async fn read(&self, name: &str, offset: u64, most: u32) -> Result<Vec<u8>, RemoteError> {
        let path = self.path(name)?;
        let end = offset.saturating_add(u64::from(most));
        if end == offset {
            return Ok(Vec::new());
        }
        self.request("reading", move |inner| async move {
            let options = GetOptions { range: Some(GetRange::Bounded(offset..end)), ..GetOptions::default() };
            let part = match inner.transport.store.get_opts(&path, options).await {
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
            let whole = inner.transport.store.get(&path).await.map_err(|error| classify(&error))?;
            digest(whole, most, &inner.limits).await
        })
        .await
    }

    async fn remove(&self, name: &str) -> Result<(), RemoteError> {
        let path = self.path(name)?;
        self.request("a removal", |inner| async move {
            // A store confirms the removal of a missing object, so its existence is checked first.
            inner.head(&path).await?;
            inner.transport.store.delete(&path).await.map_err(|error| classify(&error))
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
        match self.transport.store.head(path).await {
            Ok(meta) => Ok(meta),
            Err(error) if error_reply(&error).is_some_and(|reply| reply.status == 404) => {
                // If the object has appeared in between, its metadata is returned, and its bytes are not read.
                self.transport.store.get(path).await.map(|created| created.meta).map_err(|error| classify(&error))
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
            let page = self.transport.store.list_paginated(Some(key_prefix), options).await;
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

/// Lists a prefix that no object has, only to get a reply.
async fn probe(store: &AmazonS3, prefix: &str) -> object_store::Result<()> {
    let options = PaginatedListOptions { max_keys: Some(1), ..PaginatedListOptions::default() };
    store.list_paginated(Some(&format!("{prefix}.waybill-asks-for-an-answer")), options).await.map(drop)
}

fn error_reply(error: &object_store::Error) -> Option<&ErrorReply> {
    if let RequestFailure::Reply(reply) = request_failure(error)? { Some(reply) } else { None }
}

/// Decides whether a failed probe prevents the session. A credential that may not list may still be able to deliver.
fn check_probe_error(
    error: &object_store::Error,
    endpoint: &ObjectsEndpoint,
    server: &str,
    has_role: bool,
) -> Result<(), ConnectError> {
    let server = server.to_owned();
    let ObjectsEndpoint { bucket, region, access_key, secret_key, .. } = endpoint;
    let reply = match request_failure(error) {
        Some(RequestFailure::Reply(reply)) => reply,
        Some(RequestFailure::NotSent(why) | RequestFailure::Interrupted(why)) => {
            return Err(ConnectError::Unreachable { server, why: why.clone() });
        }
        Some(RequestFailure::Misconfigured(why)) => return Err(ConnectError::Protocol { server, why: why.clone() }),
        None => {
            let why = format!("it does not answer like an S3 store ({error}); correct `store` in destinations.toml");
            return Err(ConnectError::Protocol { server, why });
        }
    };
    let why = match (reply.status, reply.code.as_str()) {
        (403, "AccessDenied" | "") => return Ok(()),
        (403, "RequestTimeTooSkewed") => format!("{reply}; correct this machine's clock"),
        (_, "ExpiredToken" | "InvalidToken") => format!("{reply}; renew the session token"),
        (401 | 403, _) if has_role => format!("it rejects the role's credentials: {reply}"),
        (401 | 403, _) => format!(
            "it rejects the access key ({access_key}) with the secret key ({secret_key}): {reply}; have the partner check them, or correct them"
        ),
        (404, _) => format!(
            "it has no bucket {bucket:?} ({reply}); create it, or correct `bucket` or `store` in destinations.toml"
        ),
        (301 | 307 | 308 | 400, _) => {
            format!("{reply}; if the bucket is not in the region {region:?}, correct `region` in destinations.toml")
        }
        (status @ 400..500, _) if status != 408 && status != 429 => reply.to_string(),
        _ => return Err(ConnectError::Unreachable { server, why: format!("it answered {reply}") }),
    };
    Err(ConnectError::Protocol { server, why })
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
    let (mut hash, mut bytes, mut blocks) = (Hasher::new(), 0_u64, whole.into_stream());
    while let Some(block) = limits.next_read(blocks.next()).await? {
        let block = block.map_err(|error| classify(&error))?;
        bytes += block.len() as u64;
        if bytes > most {
            return Err(RemoteError::longer_than(most));
        }
        hash.update(&block);
        limits.check_read_back_time(began, bytes)?;
    }
    Ok((Sha256(hash.finalize().into()), bytes))
}
