//! Posts events to a receiver, signed as Standard Webhooks describes.
//!
//! Each webhook is a channel of the outbox with a drain of its own, and holds no connection of the database while it
//! waits. So a receiver that hangs delays only its own events.

use std::sync::Arc;
use std::time::Duration;

use data_encoding::BASE64;
use reqwest::{StatusCode, header};
use ring::hmac;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use url::Url;
use uuid::Uuid;
use waybill_broker::Published;
use waybill_outbox::{DispatcherSettings, Drain, DrainPolicy, Emission, Emitter};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_store::piece_content::PieceContent;
use waybill_store::{ClaimedEntry, Pool, events};
use waybill_telemetry::log::error_chain;

use crate::client::http_client;
use crate::links::ConsoleAddress;
use crate::settings::{SecretSource, SettingError, Webhook, default_events, secret_source};

const ANSWER_WITHIN_SECONDS: u64 = 15;

/// The drain of one webhook, over the dispatcher's pool.
pub fn drain(
    webhook: &Webhook,
    pool: Pool,
    owner: &str,
    policy: DrainPolicy,
    console: ConsoleAddress,
    stop: CancellationToken,
) -> Result<Drain, SettingError> {
    if let Some(unknown) = unknown_events(webhook).into_iter().next() {
        return Err(unknown);
    }
    let (url, keys) = (url(webhook)?, keys(webhook)?);
    let client = http_client(&url, ANSWER_WITHIN_SECONDS)?;
    let pieces = if webhook.mask_pieces { PieceContent::Masked } else { PieceContent::Shown };
    let channel = format!("webhook:{}", webhook.name);
    let settings = DispatcherSettings {
        publish_timeout: Duration::from_secs(2 * ANSWER_WITHIN_SECONDS),
        first_retry: Duration::from_secs(webhook.first_retry_seconds.max(1).into()),
        longest_retry: Duration::from_hours(6),
        ..DispatcherSettings::new(owner)
    };
    Ok(Drain {
        pool: pool.clone(),
        emitter: Arc::new(Sender { pool, url, keys, console, client, pieces }),
        policy: DrainPolicy { max_failures: policy.max_failures.and(Some(webhook.max_failures.into())), ..policy },
        channel,
        settings,
        stop,
    })
}

/// Returns an error for each entry of `events` that is not an event type.
pub(crate) fn unknown_events(webhook: &Webhook) -> Vec<SettingError> {
    let known = [
        default_events(),
        ["job.queued", "job.running", "job.delivering", "schedule.period_open"].map(str::to_owned).into(),
        ["job.awaits_approval", "job.answered", "answer.needs_person"].map(str::to_owned).into(),
        ["incident.opened", "incident.closed"].map(str::to_owned).into(),
    ]
    .concat();
    let unknown = webhook.events.iter().filter(|event| !known.contains(event));
    unknown
        .map(|event| wrong(webhook, &format!("there is no event {event:?}; the events are {}", known.join(", "))))
        .collect()
}

pub(crate) fn url(webhook: &Webhook) -> Result<Url, SettingError> {
    let url = Url::parse(&webhook.url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| wrong(webhook, "url must begin with https:// or http://"))
}

pub(crate) fn key_source(webhook: &Webhook) -> Result<SecretSource<'_>, SettingError> {
    secret_source(&table(webhook), webhook.secret_file.as_deref(), webhook.secret_env.as_deref())
}

/// Reads the signing keys.
pub(crate) fn keys(webhook: &Webhook) -> Result<Vec<hmac::Key>, SettingError> {
    let key = |secret: &str| {
        BASE64
            .decode(secret.trim_start_matches("whsec_").as_bytes())
            .ok()
            .filter(|key| key.len() >= 24)
            .map(|key| hmac::Key::new(hmac::HMAC_SHA256, &key))
    };
    let keys: Option<Vec<_>> = key_source(webhook)?.read()?.split_whitespace().map(key).collect();
    keys.filter(|keys| !keys.is_empty()).ok_or_else(|| {
        wrong(
            webhook,
            "its secret must be at least 24 bytes in Base64; make one with: echo whsec_$(openssl rand -base64 32)",
        )
    })
}

fn table(webhook: &Webhook) -> String {
    format!("[[webhook]] {}:", webhook.name)
}

fn wrong(webhook: &Webhook, why: &str) -> SettingError {
    SettingError(format!("{} {why}", table(webhook)))
}

struct Sender {
    pool: Pool,
    url: Url,
    /// The signing keys. There are several while a secret is being replaced.
    keys: Vec<hmac::Key>,
    console: ConsoleAddress,
    client: reqwest::Client,
    pieces: PieceContent,
}

#[async_trait::async_trait]
impl Emitter for Sender {
    async fn emit(&self, page: &[ClaimedEntry]) -> Vec<Emission> {
        futures::future::join_all(page.iter().map(|entry| self.send(entry.message))).await
    }
}

impl Sender {
    async fn send(&self, id: Uuid) -> Emission {
        let body = match events::of_message(&self.pool, id, self.pieces).await {
            Ok(mut event) => {
                event.data.link = self.console.about(
                    TenantId(event.data.tenant),
                    DestinationId(event.data.destination),
                    event.data.job,
                );
                json!(event).to_string()
            }
            Err(error) => return Emission::Failed { code: "event_unreadable", why: error_chain(&error) },
        };
        let time = waybill_telemetry::wall_clock().unix_timestamp();
        let sign =
            |key| format!("v1,{}", BASE64.encode(hmac::sign(key, format!("{id}.{time}.{body}").as_bytes()).as_ref()));
        let request = self
            .client
            .post(self.url.clone())
            .header(header::CONTENT_TYPE, "application/json")
            .header("webhook-id", id.to_string())
            .header("webhook-timestamp", time)
            .header("webhook-signature", self.keys.iter().map(sign).collect::<Vec<_>>().join(" "));
        post(request.body(body)).await
    }
}

/// Sends a request to a receiver, and says what its answer means for the entry of the outbox.
pub(crate) async fn post(request: reqwest::RequestBuilder) -> Emission {
    let response = match request.send().await {
        Ok(response) => response,
        Err(error) => {
            let code = if error.is_timeout() { "receiver_timeout" } else { "receiver_unreachable" };
            // The address may have a secret in it.
            return Emission::Failed { code, why: error_chain(&error.without_url()) };
        }
    };
    let wait =
        response.headers().get(header::RETRY_AFTER).and_then(|seconds| seconds.to_str().ok()?.parse::<u64>().ok());
    match (response.status(), wait) {
        (status, _) if status.is_success() => Emission::Published(Published::Accepted),
        // The receiver has said when it can take the entry, so this try does not count against the entry.
        (StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE, Some(seconds)) => {
            Emission::Deferred { code: "receiver_busy", after: Duration::from_secs(seconds.clamp(1, 3600)) }
        }
        (status, _) => Emission::Failed {
            code: if status.is_server_error() { "receiver_failed" } else { "receiver_refused" },
            why: format!("it answered {status}{}", short_reason(response).await.unwrap_or_default()),
        },
    }
}

/// The body of a refusal, if it is only a code such as Slack's `channel_is_archived`. A longer one may quote the secret address.
async fn short_reason(mut response: reqwest::Response) -> Option<String> {
    let body = response.chunk().await.ok()??;
    let code = std::str::from_utf8(&body).ok()?.trim();
    let is_code =
        (1..=60).contains(&code.len()) && code.chars().all(|one| one.is_ascii_alphabetic() || "_ .".contains(one));
    is_code.then(|| format!(" ({code})"))
}

/// For a request that is not repeated. The error says why it was not accepted.
pub(crate) fn accepted(emission: Emission) -> Result<(), String> {
    match emission {
        Emission::Published(_) => Ok(()),
        Emission::Deferred { after, .. } => Err(format!("its server asks to wait for {} s", after.as_secs())),
        Emission::Failed { why, .. } => Err(why),
    }
}
