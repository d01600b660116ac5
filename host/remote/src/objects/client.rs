//! Signs and sends the requests to an object store, each over a connection of its own.
//!
//! A new connection costs a handshake, but makes every failure easy to classify. Before the connection is established,
//! nothing was sent. After that, a request without a reply may have taken effect. A kept connection that has gone stale
//! would blur this difference.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Empty, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_LENGTH, ETAG, HOST, HeaderValue, SERVER};
use hyper::{Method, Request, Response, Uri};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::path::Path;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use waybill_rules::job::facts::Sha256;
use waybill_spool::FileHasher;

use super::failure::{ErrorReply, RequestFailure};
use crate::account::access::Proxy;
use crate::account::store_address::StoreAddress;
use crate::error::RemoteError;
use crate::transport::asked_wait::AskedWait;
use crate::transport::http::await_response;
use crate::transport::limits::SessionLimits;
use crate::transport::new_file::Blocks;
use crate::transport::readable::excerpt;
use crate::transport::tls::TlsTrust;

/// The size limit of a reply that is held in memory. A page of a listing has 1000 names.
const MAX_LISTING_BYTES: usize = 8 * 1024 * 1024;
/// Signatures expect everything else to be percent-encoded.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const ESCAPED_IN_PATHS: &AsciiSet = &ESCAPED.remove(b'/');

type Body = UnsyncBoxBody<Bytes, RemoteError>;

/// Gives a request the account's credentials.
#[async_trait]
pub(crate) trait Signer: Send + Sync {
    /// `sha256` is the digest of the request's content, if that is known.
    async fn sign(&self, request: &mut HttpRequest, sha256: Option<Sha256>) -> Result<(), RequestFailure>;
}

/// Where a bucket or container is, and how it is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoreRoute {
    pub address: StoreAddress,
    /// The URL of the bucket or container, without a `/` at its end.
    pub url: String,
    pub ca_file: Option<std::path::PathBuf>,
    pub proxy: Option<Proxy>,
}

/// A request that changes an object. It bypasses the library, which would hold a file in memory, and which cannot make
/// the last step of an upload in parts conditional.
pub(crate) struct WriteRequest<'a> {
    pub method: Method,
    pub path: &'a Path,
    pub query: &'a [(&'a str, &'a str)],
    pub headers: Vec<(&'static str, String)>,
    pub content: Option<RequestContent>,
}

/// The body of a request. Its length is known in advance.
pub(crate) struct RequestContent {
    pub bytes: u64,
    pub sha256: Option<Sha256>,
    pub blocks: Blocks,
}

impl RequestContent {
    pub(crate) fn of_text(text: String) -> Self {
        let (bytes, sha256) = (text.len() as u64, Some(FileHasher::digest(text.as_bytes())));
        Self { bytes, sha256, blocks: futures::stream::iter([Ok(Bytes::from(text))]).boxed() }
    }
}

/// The HTTP client for one bucket or container.
#[derive(Clone)]
pub(crate) struct StoreClient(Arc<Inner>);

struct Inner {
    route: StoreRoute,
    signer: Box<dyn Signer>,
    /// `None` for plain HTTP, which is allowed only on this machine.
    tls: Option<TlsTrust>,
    limits: SessionLimits,
    software: OnceLock<String>,
}

/// Leaves out the credentials.
impl fmt::Debug for StoreClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreClient").field("url", &self.0.route.url).finish_non_exhaustive()
    }
}

impl StoreClient {
    pub(crate) fn new(route: StoreRoute, signer: Box<dyn Signer>, limits: SessionLimits) -> Result<Self, String> {
        let tls = route.address.secure.then(|| TlsTrust::load(route.ca_file.as_deref(), "store")).transpose()?;
        Ok(Self(Arc::new(Inner { route, signer, tls, limits, software: OnceLock::new() })))
    }

    pub(super) fn url(&self) -> &str {
        &self.0.route.url
    }

    pub(super) fn wait(&self) -> AskedWait {
        AskedWait(self.url().to_owned())
    }

    /// The `Server` header of the first reply that had one.
    pub(super) fn software(&self) -> Option<&str> {
        self.0.software.get().map(String::as_str)
    }

    /// Sends a request once, and returns its reply if that has a status of success.
    pub(crate) async fn send(&self, request: WriteRequest<'_>) -> Result<HttpResponse, RemoteError> {
        let WriteRequest { method, path, query, headers, content } = request;
        let mut url = format!("{}/{}", self.url(), utf8_percent_encode(path.as_ref(), ESCAPED_IN_PATHS));
        for (index, (name, value)) in query.iter().enumerate() {
            url += &format!("{}{name}={}", if index == 0 { '?' } else { '&' }, utf8_percent_encode(value, ESCAPED));
        }
        let request = headers
            .into_iter()
            .fold(Request::builder().method(method).uri(url), |request, (name, value)| {
                request.header(name, value.into_bytes())
            })
            .body(HttpRequestBody::empty())
            .map_err(|error| RemoteError::NotSent { why: format!("the request could not be made: {error}") })?;
        self.0.exchange(request, content).await.map_err(|failure| failure.classify())
    }

    /// Sends a request that stores something, and returns the tag with which the store confirms that.
    pub(crate) async fn send_for_tag(&self, request: WriteRequest<'_>) -> Result<String, RemoteError> {
        let reply = self.send(request).await?;
        let tag = reply.headers().get(ETAG).and_then(|tag| tag.to_str().ok()).map(str::to_owned);
        tag.ok_or_else(|| RemoteError::Unknown { why: "the answer cannot be read: it has no ETag".to_owned() })
    }

    /// Sends a request with a query, and returns the text of its reply. A store may take minutes to finish that text.
    pub(super) async fn send_for_text(&self, request: WriteRequest<'_>) -> Result<String, RemoteError> {
        let (reply, within) = (self.send(request).await?, self.0.limits.look);
        let why = match tokio::time::timeout(within, reply.into_body().bytes()).await {
            Ok(Ok(text)) => return Ok(String::from_utf8_lossy(&text).into_owned()),
            Ok(Err(error)) => format!("the answer cannot be read: {error}"),
            Err(_) => format!("the answer did not end within {} s", within.as_secs_f32()),
        };
        Err(RemoteError::Unknown { why })
    }
}

impl HttpConnector for StoreClient {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for StoreClient {
    fn call<'a, 'b>(&'a self, request: HttpRequest) -> BoxFuture<'b, Result<HttpResponse, HttpError>>
    where
        'a: 'b,
        Self: 'b,
    {
        // The kind is for the library's retries, which are off.
        Box::pin(async {
            self.0.exchange(request, None).await.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
        })
    }
}

impl Inner {
    async fn exchange(
        &self,
        mut request: HttpRequest,
        content: Option<RequestContent>,
    ) -> Result<HttpResponse, RequestFailure> {
        if let Some(uri) = with_escaped_spaces(request.uri()) {
            *request.uri_mut() = uri;
        }
        // A request for an object's content has no query until it is signed. Its reader limits the size of the reply.
        let is_held_in_memory = request.uri().query().is_some();
        if let Some(content) = &content {
            request.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(content.bytes));
        }
        let sha256 = content.as_ref().and_then(|content| content.sha256);
        self.signer.sign(&mut request, sha256).await?;
        let bytes_sent = Arc::new(AtomicU64::new(0));
        let request = self.wire_request(request, content, &bytes_sent)?;
        let StoreRoute { address, proxy, .. } = &self.route;
        let mut sender = crate::transport::http::open(
            (address.bare_host(), address.port),
            self.tls.as_ref(),
            proxy.as_ref(),
            self.limits.connect,
        )
        .await?;
        let response = await_response(sender.send_request(request), &bytes_sent, self.limits.stall).await;
        let response =
            response.and_then(|got| got.map_err(|error| error_text(&error))).map_err(RequestFailure::Interrupted)?;
        self.receive(response, is_held_in_memory).await
    }

    /// Converts the library's request to HTTP/1.1, with `content` as its body.
    fn wire_request(
        &self,
        request: HttpRequest,
        content: Option<RequestContent>,
        bytes_sent: &Arc<AtomicU64>,
    ) -> Result<Request<Body>, RequestFailure> {
        let unusable = |what: &str| RequestFailure::NotSent(format!("the request has no usable {what}"));
        let (mut parts, _) = request.into_parts();
        let path = parts.uri.path_and_query().cloned().ok_or_else(|| unusable("path"))?;
        parts.uri = Uri::from(path);
        let host = HeaderValue::try_from(self.route.address.authority()).map_err(|_| unusable("host"))?;
        parts.headers.insert(HOST, host);
        let body = match content {
            None => Empty::new().map_err(|never| match never {}).boxed_unsync(),
            Some(content) => {
                let bytes_sent = Arc::clone(bytes_sent);
                let frames = content.blocks.map_ok(move |block| {
                    bytes_sent.fetch_add(block.len() as u64, Ordering::Relaxed);
                    Frame::data(block)
                });
                StreamBody::new(frames).boxed_unsync()
            }
        };
        Ok(Request::from_parts(parts, body))
    }

    async fn receive(
        &self,
        response: Response<Incoming>,
        is_held_in_memory: bool,
    ) -> Result<HttpResponse, RequestFailure> {
        if let Some(software) = response.headers().get(SERVER).and_then(|value| value.to_str().ok()) {
            self.software.get_or_init(|| excerpt(software));
        }
        AskedWait(self.route.url.clone()).note(&response);
        let status = response.status();
        if !status.is_success() {
            // The status counts as the reply, even if its text arrives incomplete.
            let text = body_start(response.into_body(), self.limits.request).await;
            return Err(RequestFailure::Reply(ErrorReply::read(status.as_u16(), &text)));
        }
        // Azurite replies so to a range that begins at the end of a blob.
        if status == 206 && response.headers().get(CONTENT_LENGTH).is_some_and(|length| length == "0") {
            return Err(RequestFailure::Reply(ErrorReply::read(416, &[])));
        }
        Ok(response.map(|body| {
            let lost = |why| HttpError::new(HttpErrorKind::Unknown, RequestFailure::Interrupted(why));
            if is_held_in_memory {
                let bounded = Limited::new(body, MAX_LISTING_BYTES);
                return HttpResponseBody::new(bounded.map_err(move |error| lost(error.to_string())));
            }
            HttpResponseBody::new(body.map_err(move |error| lost(error_text(&error))))
        }))
    }
}

/// Spells each space of a query as `%20`. The library writes `+`, which some stores take literally when they check the
/// signature. A real `+` is already `%2B`.
fn with_escaped_spaces(uri: &Uri) -> Option<Uri> {
    uri.query().filter(|query| query.contains('+'))?;
    uri.to_string()
        .split_once('?')
        .and_then(|(before, query)| format!("{before}?{}", query.replace('+', "%20")).parse().ok())
}

/// The first bytes of a body, as far as they arrive in time.
async fn body_start(mut body: Incoming, within: Duration) -> Vec<u8> {
    const MAX_BYTES: usize = 16 * 1024;
    let mut text = Vec::new();
    let reading = async {
        while text.len() < MAX_BYTES {
            let Some(Ok(frame)) = body.frame().await else { break };
            text.extend(frame.into_data().unwrap_or_default());
        }
    };
    if tokio::time::timeout(within, reading).await.is_err() {
        tracing::debug!("the text of a refusal did not arrive in time");
    }
    text
}

fn error_text(error: &hyper::Error) -> String {
    let cause = std::error::Error::source(error).map_or_else(String::new, |cause| format!(": {cause}"));
    format!("{error}{cause}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_space_of_a_query_is_spelled_in_one_way_and_the_rest_is_left() {
        let spelled = |uri: &'static str| with_escaped_spaces(&Uri::from_static(uri)).map(|uri| uri.to_string());
        let twice = spelled("https://store.example/b/a+b?prefix=in%2Fa+b%2Bc+d&max-keys=1");
        assert_eq!(twice.as_deref(), Some("https://store.example/b/a+b?prefix=in%2Fa%20b%2Bc%20d&max-keys=1"));
        assert_eq!(spelled("https://store.example/b/a+b?prefix=in%2F"), None);
        assert_eq!(spelled("https://store.example/b/a+b"), None);
    }
}
