//! The client of the API, for the command line.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use reqwest::{Method, RequestBuilder, StatusCode, header};
use serde_json::{Map, Value};
use url::Url;
use waybill_api::{Route, Scope};
use waybill_operations::jobs::kept::Download;
use waybill_operations::{Message, OperationError, RefusalKind};
use waybill_telemetry::log::error_chain;
use waybill_uploads::Content;

use crate::download;
use crate::input::IF_MATCH;
use crate::problem::ProblemDocument;
use crate::settings::{SettingError, is_loopback, protected_url};

const TRIES: usize = 3;
const ANSWER_WITHIN_SECONDS: u64 = 150;

pub struct Client {
    http: reqwest::Client,
    base: Url,
    token: String,
}

impl Client {
    pub fn new(server: &str, token: &str) -> Result<Self, SettingError> {
        if !token.trim().bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(SettingError(
                "the token contains spaces or other invalid characters; copy it again".to_owned(),
            ));
        }
        let base = protected_url("the server's address", server)?;
        Ok(Self { http: http_client(&base, ANSWER_WITHIN_SECONDS)?, base, token: token.trim().to_owned() })
    }

    /// The server's address without a path.
    pub fn origin(&self) -> String {
        self.base.origin().ascii_serialization()
    }

    /// If the client's address is a sign-in link, redeems the link and returns the session's token.
    pub async fn redeem_link(&self) -> Result<Option<String>, OperationError> {
        if self.base.path() != "/login/link" {
            return Ok(None);
        }
        let response = self
            .http
            .get(self.base.clone())
            .send()
            .await
            .map_err(|error| self.unavailable(&error_chain(&error.without_url())))?;
        let token = response
            .headers()
            .get(header::SET_COOKIE)
            .and_then(|cookie| cookie.to_str().ok()?.split(['=', ';']).nth(1));
        token.map(|token| Some(token.to_owned())).ok_or_else(|| {
            self.unavailable("the link was used already, or is over an hour old; `waybill console` prints a new one")
        })
    }

    /// Calls an operation. If the response is lost, the request is repeated with the same idempotency key, so it takes
    /// effect only once.
    pub async fn call(
        &self,
        route: &Route,
        input: Map<String, Value>,
        tenant: Option<&str>,
        key: Option<String>,
        mut file: Option<Content>,
    ) -> Result<Value, OperationError> {
        let key = key.unwrap_or_else(|| uuid::Uuid::new_v4().to_string());
        // A file can be read only once, so a request with a file is not repeated.
        let (mut tries, mut may_have_arrived) = (if file.is_some() { TRIES - 1 } else { 0 }, false);
        loop {
            tries += 1;
            let mut request = self.request(route, input.clone(), tenant, &key);
            if let Some(Content { announced_bytes, stream }) = file.take() {
                request = announced_bytes
                    .into_iter()
                    .fold(request, |request, bytes| request.header(header::CONTENT_LENGTH, bytes));
                request = request.body(streamed(stream)).timeout(Duration::from_hours(24));
            }
            let why = match exchange(request).await {
                Ok((status, Ok(answer))) if status.is_success() => return Ok(answer),
                Ok((status, body)) => match body.and_then(serde_json::from_value::<ProblemDocument>) {
                    Ok(problem) if problem.status == 429 && tries < TRIES => problem.detail,
                    Ok(problem) => return Err(OperationError::Refused(problem.into())),
                    Err(_) => {
                        may_have_arrived |= status.is_server_error();
                        format!("the response ({status}) does not appear to come from Waybill")
                    }
                },
                Err(error) => {
                    may_have_arrived |= !error.is_connect() && !error.is_builder();
                    error_chain(&error.without_url())
                }
            };
            if tries == TRIES && may_have_arrived && route.writes() {
                let text = format!(
                    "the response was lost ({why}), so the request may have succeeded; check before you try again"
                );
                return Err(OperationError::try_again("NotKnown", Message::new(text)).with("idempotency_key", key));
            } else if tries == TRIES {
                return Err(self.unavailable(&why));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Downloads a file. The request is not repeated, because each one is recorded in the audit log.
    pub async fn download(
        &self,
        route: &Route,
        input: Map<String, Value>,
        tenant: Option<&str>,
    ) -> Result<Download, OperationError> {
        let sent = self.request(route, input, tenant, "").timeout(Duration::from_hours(24)).send();
        let response = tokio::time::timeout(Duration::from_secs(ANSWER_WITHIN_SECONDS), sent)
            .await
            .map_err(|_| self.unavailable("it did not answer in time"))?
            .map_err(|error| self.unavailable(&error_chain(&error.without_url())))?;
        let status = response.status();
        let foreign = || self.unavailable(&format!("the response ({status}) does not appear to come from Waybill"));
        if status.is_success() {
            return download::received(response).ok_or_else(foreign);
        }
        Err(OperationError::Refused(response.json::<ProblemDocument>().await.map_err(|_| foreign())?.into()))
    }

    fn request(&self, route: &Route, mut input: Map<String, Value>, tenant: Option<&str>, key: &str) -> RequestBuilder {
        let plain = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        input.retain(|_, value| !value.is_null());
        let path = route.path_fields().fold(route.path.to_owned(), |path, field| {
            let value = input.remove(field).map_or_default(plain);
            path.replace(
                &format!("{{{field}}}"),
                &percent_encoding::utf8_percent_encode(&value, percent_encoding::NON_ALPHANUMERIC).to_string(),
            )
        });
        let mut url = self.base.clone();
        url.set_path(&format!("/v1{path}"));
        url.query_pairs_mut()
            .clear()
            .extend_pairs(tenant.filter(|_| route.scope == Scope::Tenant).map(|tenant| ("tenant", tenant)));
        if !route.has_json_body() {
            for (name, value) in input {
                let values = if let Value::Array(values) = value { values } else { vec![value] };
                url.query_pairs_mut().extend_pairs(values.into_iter().map(|value| (&name, plain(value))));
            }
            let request = if route.takes_file {
                self.http.post(url).header("idempotency-key", format!("\"{key}\"").into_bytes())
            } else {
                self.http.get(url)
            };
            return request.bearer_auth(&self.token);
        }
        let mut request = self.http.request(route.method.parse().unwrap_or(Method::POST), url).bearer_auth(&self.token);
        if let Some(tag) = input.remove(IF_MATCH) {
            request = request.header(header::IF_MATCH, plain(tag));
        }
        request.header("idempotency-key", format!("\"{key}\"").into_bytes()).json(&input)
    }

    fn unavailable(&self, why: &str) -> OperationError {
        let advice =
            if why.contains("certificate") { "; for a private certificate authority, set SSL_CERT_FILE" } else { "" };
        OperationError::refused(
            RefusalKind::Unavailable,
            "Unavailable",
            Message::new(format!("the request to {} failed: {why}{advice}", self.origin())),
        )
    }
}

async fn exchange(request: RequestBuilder) -> reqwest::Result<(StatusCode, serde_json::Result<Value>)> {
    let response = request.send().await?;
    Ok((response.status(), serde_json::from_slice(&response.bytes().await?)))
}

/// Makes `ring` the provider of TLS for every HTTP client of the process, unless one is chosen already.
pub fn choose_tls_provider() {
    waybill_tls::provider().install_default().unwrap_or_default();
}

/// An HTTP client that trusts the machine's certificate authorities, and follows no redirect. It obeys `HTTPS_PROXY`,
/// `HTTP_PROXY` and `NO_PROXY`, unless `server` is on loopback: secrets may go there in the clear, and must stay on the machine.
pub(crate) fn http_client(server: &Url, timeout_seconds: u64) -> Result<reqwest::Client, SettingError> {
    choose_tls_provider();
    let builder = reqwest::Client::builder()
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("waybill/", env!("CARGO_PKG_VERSION")));
    let builder = if is_loopback(server) { builder.no_proxy() } else { builder };
    let built = builder.connect_timeout(Duration::from_secs(10)).timeout(Duration::from_secs(timeout_seconds)).build();
    built.map_err(|error| {
        SettingError(format!("no HTTP client could be made; is ca-certificates installed? {}", error_chain(&error)))
    })
}

/// The body starts after a short delay, so that an early refusal is read before the host closes the connection.
fn streamed(stream: futures::stream::BoxStream<'static, std::io::Result<bytes::Bytes>>) -> reqwest::Body {
    let mut stream = tokio::sync::Mutex::new(stream);
    let frames = futures::stream::poll_fn(move |context| stream.get_mut().poll_next_unpin(context))
        .map_ok(hyper::body::Frame::data);
    let delayed = futures::stream::once(async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        frames
    });
    reqwest::Body::wrap(http_body_util::StreamBody::new(delayed.flatten()))
}
