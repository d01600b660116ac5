//! Signs and sends the requests that the library `object_store` builds, each over a connection of its own.
//!
//! A new connection costs a handshake, but makes every failure easy to classify. Before the connection is established,
//! nothing was sent. After that, a request without a reply may have taken effect. A kept connection that has gone stale
//! would blur this difference.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Empty, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_LENGTH, HOST, HeaderValue, SERVER};
use hyper::{Request, Response, Uri};
use object_store::ClientOptions;
use object_store::aws::AwsAuthorizer;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use waybill_rules::job::facts::Sha256;

use super::credentials::Credentials;
use super::failure::{ErrorReply, RequestFailure};
use crate::account::access::Access;
use crate::account::endpoint::ObjectsEndpoint;
use crate::account::store_address::StoreAddress;
use crate::error::RemoteError;
use crate::transport::limits::SessionLimits;
use crate::transport::new_file::Blocks;
use crate::transport::readable::excerpt;
use crate::transport::tls::TlsTrust;

/// The size limit of a reply that is held in memory. A page of a listing has 1000 names.
const MAX_LISTING_BYTES: usize = 8 * 1024 * 1024;

type Body = UnsyncBoxBody<Bytes, RemoteError>;

/// The content of a PUT. It bypasses the library, which would hold all of it in memory. Its length and digest are known
/// in advance, and are signed.
#[derive(Clone)]
pub(super) struct RequestContent {
    bytes: u64,
    sha256: Sha256,
    blocks: Arc<Mutex<Option<Blocks>>>,
}

impl RequestContent {
    pub(super) fn new(bytes: u64, sha256: Sha256, blocks: Blocks) -> Self {
        Self { bytes, sha256, blocks: Arc::new(Mutex::new(Some(blocks))) }
    }

    /// Returns the blocks to the first caller only.
    fn take(&self) -> Option<Blocks> {
        self.blocks.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// The HTTP client for one store.
#[derive(Clone)]
pub(super) struct StoreClient(Arc<Inner>);

struct Inner {
    address: StoreAddress,
    region: String,
    access: Access,
    credentials: Credentials,
    /// `None` for plain HTTP, which is allowed only on this machine.
    tls: Option<TlsTrust>,
    limits: SessionLimits,
    software: OnceLock<String>,
}

/// Leaves out the credentials.
impl fmt::Debug for StoreClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wire").field("address", &self.0.address).finish_non_exhaustive()
    }
}

impl StoreClient {
    pub(super) fn new(
        endpoint: &ObjectsEndpoint,
        access: &Access,
        credentials: Credentials,
        limits: SessionLimits,
    ) -> Result<Self, String> {
        let ObjectsEndpoint { address, region, ca_file, .. } = endpoint;
        let tls = if address.secure { Some(TlsTrust::load(ca_file.as_deref(), "store")?) } else { None };
        let (address, region) = (address.clone(), region.clone());
        Ok(Self(Arc::new(Inner {
            address,
            region,
            access: access.clone(),
            credentials,
            tls,
            limits,
            software: OnceLock::new(),
        })))
    }

    /// The `Server` header of the first reply that had one.
    pub(super) fn software(&self) -> Option<&str> {
        self.0.software.get().map(String::as_str)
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
            self.0.exchange(request).await.map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
        })
    }
}

impl Inner {
    async fn exchange(&self, mut request: HttpRequest) -> Result<HttpResponse, RequestFailure> {
        let content = request.extensions_mut().remove::<RequestContent>();
        let digest = content.as_ref().map(|content| content.sha256.0);
        if let Some(uri) = with_escaped_spaces(request.uri()) {
            *request.uri_mut() = uri;
        }
        if let Some(digest) = &digest {
            let checksum =
                self.access.bucket.checksum.then(|| ("x-amz-checksum-sha256", data_encoding::BASE64.encode(digest)));
            for (name, value) in self.access.bucket.headers.iter().chain(&checksum) {
                request.headers_mut().insert(
                    *name,
                    HeaderValue::try_from(value)
                        .map_err(|error| RequestFailure::Misconfigured(format!("{name}: {error}")))?,
                );
            }
        }
        AwsAuthorizer::new(&*self.credentials.current().await?, "s3", &self.region)
            .try_authorize(&mut request, digest.as_ref().map(<[u8; 32]>::as_slice))
            .map_err(|error| RequestFailure::NotSent(format!("the request could not be signed: {error}")))?;
        // Only listings have a query. An object's content is streamed, and its reader limits the size.
        let is_listing = request.uri().query().is_some();
        let bytes_sent = Arc::new(AtomicU64::new(0));
        let request = self.wire_request(request, content.as_ref(), &bytes_sent)?;
        let mut sender = crate::transport::http::open(
            (self.address.bare_host(), self.address.port),
            self.tls.as_ref(),
            self.access.proxy.as_ref(),
            self.limits.connect,
        )
        .await?;
        let response = await_response(sender.send_request(request), &bytes_sent, self.limits.stall).await?;
        self.receive(response, is_listing).await
    }

    /// Converts the library's request to HTTP/1.1, with `content` as its body.
    fn wire_request(
        &self,
        request: HttpRequest,
        content: Option<&RequestContent>,
        bytes_sent: &Arc<AtomicU64>,
    ) -> Result<Request<Body>, RequestFailure> {
        let unusable = |what: &str| RequestFailure::NotSent(format!("the request has no usable {what}"));
        let (mut parts, _) = request.into_parts();
        let path = parts.uri.path_and_query().cloned().ok_or_else(|| unusable("path"))?;
        parts.uri = Uri::from(path);
        let host = HeaderValue::try_from(self.address.authority()).map_err(|_| unusable("host"))?;
        parts.headers.insert(HOST, host);
        let body = match content {
            None => Empty::new().map_err(|never| match never {}).boxed_unsync(),
            Some(content) => {
                // If the library ever repeated a request, the first one may have taken effect.
                let blocks = content
                    .take()
                    .ok_or_else(|| RequestFailure::Interrupted("it would have been sent a second time".to_owned()))?;
                parts.headers.insert(CONTENT_LENGTH, HeaderValue::from(content.bytes));
                let bytes_sent = Arc::clone(bytes_sent);
                let frames = blocks.map_ok(move |block| {
                    bytes_sent.fetch_add(block.len() as u64, Ordering::Relaxed);
                    Frame::data(block)
                });
                StreamBody::new(frames).boxed_unsync()
            }
        };
        Ok(Request::from_parts(parts, body))
    }

    async fn receive(&self, response: Response<Incoming>, is_listing: bool) -> Result<HttpResponse, RequestFailure> {
        if let Some(software) = response.headers().get(SERVER).and_then(|value| value.to_str().ok()) {
            self.software.get_or_init(|| excerpt(software));
        }
        let status = response.status();
        if !status.is_success() {
            // The status counts as the reply, even if its text arrives incomplete.
            let text = body_start(response.into_body(), self.limits.request).await;
            return Err(RequestFailure::Reply(ErrorReply::read(status.as_u16(), &text)));
        }
        Ok(response.map(|body| {
            let lost = |why| HttpError::new(HttpErrorKind::Unknown, RequestFailure::Interrupted(why));
            if is_listing {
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

/// Waits for the reply as long as the request's bytes are being sent, and then for `stall`.
async fn await_response(
    response: impl Future<Output = hyper::Result<Response<Incoming>>>,
    bytes_sent: &AtomicU64,
    stall: Duration,
) -> Result<Response<Incoming>, RequestFailure> {
    let mut response = std::pin::pin!(response);
    let (mut before, mut idle) = (0, 0_u32);
    loop {
        if let Ok(response) = tokio::time::timeout(stall, &mut response).await {
            return response.map_err(|error| RequestFailure::Interrupted(error_text(&error)));
        }
        let now = bytes_sent.load(Ordering::Relaxed);
        idle = if now == before { idle + 1 } else { 0 };
        // Bytes may still be leaving the socket buffers, so each MiB that these can hold extends the wait by `stall`.
        if u64::from(idle) > (now >> 20).min(8) {
            return Err(RequestFailure::Interrupted(format!(
                "no data and no answer for {} s",
                (stall * idle).as_secs_f32()
            )));
        }
        before = now;
    }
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
