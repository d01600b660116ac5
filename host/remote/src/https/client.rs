//! Sends one request over a connection of its own, and reads its reply.
//!
//! Before the connection is established, nothing was sent. After that, a request without a reply may have taken effect.
//! A kept connection that has gone stale would blur this difference.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Empty, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_LENGTH, HOST, HeaderValue, USER_AGENT};
use hyper::{Method, Request, Response};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{self, AlertDescription, ClientConfig};
use tokio_util::sync::CancellationToken;
use waybill_rules::stored_text::ANSWERED;

use super::account::{ApiAccount, Url};
use crate::account::access::Proxy;
use crate::error::{ConnectError, RemoteError};
use crate::transport::api::{ApiReply, Call};
use crate::transport::asked_wait::AskedWait;
use crate::transport::http;
use crate::transport::limits::SessionLimits;
use crate::transport::new_file::NewFile;
use crate::transport::tls::{TlsTrust, authorities};

/// The headers of a reply that carry or ask for credentials.
const PRIVATE_HEADERS: [&str; 4] = ["authentication-info", "authorization", "set-cookie", "www-authenticate"];

type Body = UnsyncBoxBody<Bytes, RemoteError>;

/// Why a request got no reply.
pub(super) enum NoReply {
    /// Nothing was sent, and waiting may help.
    Unreachable(String),
    /// Nothing was accepted, and a person must do what the text says.
    Misconfigured(String),
    /// The request may have taken effect.
    Interrupted(String),
}

/// The client for the paths below one URL.
pub(super) struct Client {
    url: Url,
    /// `None` for plain HTTP, which is allowed only on this machine.
    trust: Option<TlsTrust>,
    proxy: Option<Proxy>,
    pub wait: AskedWait,
    limits: SessionLimits,
}

impl Client {
    /// `key` is the key of `destinations.toml` that has `url`.
    pub(super) fn new(
        account: &ApiAccount,
        url: &Url,
        key: &'static str,
        limits: SessionLimits,
    ) -> Result<Self, ConnectError> {
        let config = url.origin.secure.then(|| tls_config(account)).transpose()?;
        let trust = config.map(|config| TlsTrust::with_config(config, account.ca_file.as_deref(), key));
        let proxy = account.proxy.clone().filter(|_| url.origin.secure);
        Ok(Self { url: url.clone(), trust, proxy, wait: account.wait(), limits })
    }

    pub(super) async fn send(&self, call: Call) -> Result<ApiReply, NoReply> {
        let (origin, most_bytes) = (&self.url.origin, call.most_reply_bytes);
        let opened = http::open(
            (origin.bare_host(), origin.port),
            self.trust.as_ref(),
            self.proxy.as_ref(),
            self.limits.connect,
        );
        let mut sender = opened.await.map_err(|error| {
            if error.is_permanent { NoReply::Misconfigured(error.why) } else { NoReply::Unreachable(error.why) }
        })?;
        if call.body.iter().any(|part| part.visibility.is_too_late()) {
            return Err(NoReply::Unreachable(TOO_LATE.to_owned()));
        }
        let (bytes, sent, over) =
            (call.body.iter().map(NewFile::bytes).sum(), Arc::<AtomicU64>::default(), CancellationToken::new());
        // Once this function has returned, no further block of the body is sent.
        let _ends_the_body = over.clone().drop_guard();
        let request = self.request(call, bytes, &sent, over)?;
        let response = http::await_response(sender.send_request(request), &sent, self.limits.stall).await;
        let response = response.map_err(NoReply::Interrupted)?.map_err(|error| interruption(&error))?;
        self.wait.note(&response);
        if response.status().is_success() && sent.load(Ordering::Relaxed) < bytes {
            return Err(NoReply::Interrupted(format!(
                "it {ANSWERED} {} before it had the whole request",
                response.status()
            )));
        }
        Ok(receive(response, self.limits.request, most_bytes).await)
    }

    fn request(
        &self,
        call: Call,
        bytes: u64,
        sent: &Arc<AtomicU64>,
        over: CancellationToken,
    ) -> Result<Request<Body>, NoReply> {
        let Call { method, target, headers, body, .. } = call;
        let has_length = matches!(method, Method::POST | Method::PUT | Method::PATCH);
        let target = format!("{}{target}", self.url.path);
        let body = if bytes == 0 {
            Empty::new().map_err(|never| match never {}).boxed_unsync()
        } else {
            streamed(body, Arc::clone(sent), over)
        };
        let mut request = Request::builder()
            .method(method)
            .uri(if target.is_empty() { "/" } else { target.as_str() })
            .header(HOST, self.url.origin.authority())
            .header(USER_AGENT, concat!("waybill/", env!("CARGO_PKG_VERSION")))
            .body(body)
            .map_err(|error| NoReply::Misconfigured(format!("the route does not form a valid request: {error}")))?;
        request.headers_mut().extend(headers);
        if has_length {
            request.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(bytes));
        }
        Ok(request)
    }
}

const TOO_LATE: &str = "the job's `not_after` has passed";

fn streamed(parts: Vec<NewFile>, sent: Arc<AtomicU64>, over: CancellationToken) -> Body {
    let blocks = stream::iter(parts).flat_map(|part| {
        let visibility = part.visibility;
        part.blocks().map(move |block| {
            if visibility.is_too_late() { Err(RemoteError::Unknown { why: TOO_LATE.to_owned() }) } else { block }
        })
    });
    let frames = blocks.map(move |block: Result<Bytes, RemoteError>| {
        if over.is_cancelled() {
            return Err(RemoteError::Stopped);
        }
        let block = block?;
        sent.fetch_add(block.len() as u64, Ordering::Relaxed);
        Ok(Frame::data(block))
    });
    StreamBody::new(frames).boxed_unsync()
}

/// In TLS 1.3, a server judges our certificate only after we have begun to send. It has then read nothing of that.
fn interruption(error: &hyper::Error) -> NoReply {
    use AlertDescription::{BadCertificate, CertificateExpired, CertificateRequired, CertificateUnknown, UnknownCA};
    let cause = std::error::Error::source(error);
    let of_io = cause.and_then(|cause| cause.downcast_ref::<std::io::Error>()).and_then(std::io::Error::get_ref);
    match of_io.and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::AlertReceived(
            alert @ (BadCertificate | CertificateExpired | CertificateRequired | CertificateUnknown | UnknownCA),
        )) => NoReply::Misconfigured(format!(
            "it requires a client certificate that it trusts ({alert:?}); set or correct `client_certificate_file` \
             and `client_key_file` in destinations.toml"
        )),
        _ => NoReply::Interrupted(format!("{error}{}", cause.map_or_default(|cause| format!(": {cause}")))),
    }
}

/// The status counts as the reply, even if its body does not arrive.
async fn receive(response: Response<Incoming>, within: Duration, most_bytes: usize) -> ApiReply {
    let (head, mut incoming) = response.into_parts();
    let mut body = Vec::new();
    let reading = async {
        while let Some(frame) = tokio::time::timeout(within, incoming.frame()).await.ok()? {
            body.extend(frame.ok()?.into_data().unwrap_or_default());
            if body.len() > most_bytes {
                return None;
            }
        }
        Some(())
    };
    let in_all = within.saturating_mul(u32::try_from(most_bytes.div_ceil(4 << 20)).unwrap_or(u32::MAX));
    let is_cut = !matches!(tokio::time::timeout(in_all, reading).await, Ok(Some(())));
    body.truncate(most_bytes);
    let headers = head.headers.iter().filter(|(name, _)| !PRIVATE_HEADERS.contains(&name.as_str()));
    ApiReply {
        is_token_renewed: false,
        status: head.status.as_u16(),
        headers: headers
            .map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned()))
            .collect(),
        body,
        is_accepted: head.status.is_success(),
        is_cut,
    }
}

fn tls_config(account: &ApiAccount) -> Result<ClientConfig, ConnectError> {
    let misconfigured = |why: String| ConnectError::Protocol { server: account.url.origin.to_string(), why };
    let builder = ClientConfig::builder_with_provider(Arc::new(waybill_tls::provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| misconfigured(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(authorities(account.ca_file.as_deref()).map_err(misconfigured)?);
    let Some((file, secret)) = &account.client_certificate else { return Ok(builder.with_no_client_auth()) };
    let unusable = |what: String| {
        misconfigured(format!("`client_certificate_file` in destinations.toml names {}, and {what}", file.display()))
    };
    let text = waybill_systemd::open_as_service(file).and_then(waybill_rules::text::bounded);
    let text = text.map_err(|error| unusable(format!("it cannot be read ({error})")))?;
    let chain =
        CertificateDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>().ok().filter(|chain| !chain.is_empty());
    let chain =
        chain.ok_or_else(|| unusable("it has no readable certificate; put ours there, as PEM text".to_owned()))?;
    let key = PrivateKeyDer::from_pem_slice(secret.read()?.as_bytes()).map_err(|_| ConnectError::SecretMissing {
        secret: secret.clone(),
        why: "it is not a PEM private key without a passphrase".to_owned(),
    })?;
    builder
        .with_client_auth_cert(chain, key)
        .map_err(|error| unusable(format!("the {secret} does not match it ({error})")))
}
