//! The state and the limits that all requests to one HTTP server share.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use ipnet::IpNet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;
use waybill_api::Gateway;

use crate::connections::Connection;
use crate::current_provider::CurrentProvider;
use crate::places::{Place, Places};
use crate::settings::{Http, SettingError};

/// The limit for sign-ins, and for requests without a valid token, from one address.
const ANONYMOUS_PER_MINUTE: NonZeroU32 = NonZeroU32::MIN.saturating_add(59);
/// This is half of the usual limit of open files, so that deliveries have the rest.
pub(crate) const MOST_CONNECTIONS: usize = 512;
/// The limit for concurrent requests with a valid token whose response has not begun, including uploads.
const MOST_REQUESTS: usize = 256;
const MOST_STREAMS: usize = 128;
/// Each upload holds a chunk of its file in memory.
const MOST_UPLOADS: usize = 32;
/// Each download also holds a chunk in memory.
const MOST_DOWNLOADS: usize = 16;
const _: () =
    assert!(MOST_REQUESTS + MOST_STREAMS + MOST_DOWNLOADS + 100 < MOST_CONNECTIONS, "health checks need room");

pub(crate) struct Site {
    pub settings: Http,
    pub gateway: Gateway,
    pub provider: CurrentProvider,
    pub proxies: Vec<IpNet>,
    pub by_token: DefaultKeyedRateLimiter<Uuid>,
    pub by_address: DefaultKeyedRateLimiter<IpAddr>,
    pub requests: Places,
    pub streams: Places,
    pub uploads: Places,
    pub downloads: Places,
    /// How often the database has answered the look-up of a token.
    pub token_lookups: AtomicU64,
    /// The tasks of connections, and of writes whose clients may have disconnected.
    pub tasks: TaskTracker,
    pub stop: CancellationToken,
}

/// What is known of a request before its token is read.
#[derive(Clone)]
pub(crate) struct Visit {
    pub request_id: String,
    pub address: IpAddr,
    pub connection: Arc<Connection>,
    /// The request's concurrency slot, once its token is accepted. It is free again when the last clone is dropped.
    pub place: Arc<OnceLock<Place>>,
}

/// Reads an entry of `trusted_proxies`.
pub(crate) fn network(text: &str) -> Result<IpNet, SettingError> {
    text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).map_err(|_| {
        SettingError(format!("[http] trusted_proxies: {text:?} is neither an address nor a network such as 10.0.0.0/8"))
    })
}

impl Site {
    pub fn new(settings: &Http, gateway: Gateway, stop: CancellationToken) -> Result<Self, SettingError> {
        Ok(Self {
            provider: CurrentProvider::new(settings.oidc.as_ref(), settings.public_url.as_deref())?,
            proxies: settings.trusted_proxies.iter().map(|text| network(text)).collect::<Result<_, _>>()?,
            by_token: RateLimiter::keyed(Quota::per_second(settings.requests_per_second)),
            by_address: RateLimiter::keyed(Quota::per_minute(ANONYMOUS_PER_MINUTE)),
            requests: Places::new("requests", "TooManyRequests", MOST_REQUESTS),
            streams: Places::new("event streams", "TooManyRequests", MOST_STREAMS),
            uploads: Places::new("uploads", "Busy", MOST_UPLOADS),
            downloads: Places::new("downloads", "Busy", MOST_DOWNLOADS),
            token_lookups: AtomicU64::new(0),
            tasks: TaskTracker::new(),
            settings: settings.clone(),
            gateway,
            stop,
        })
    }

    /// The issuer through which everybody must sign in, if `[http.oidc] required` is set.
    pub fn required_provider(&self) -> Option<String> {
        self.provider
            .get()
            .filter(|provider| provider.settings.required)
            .map(|provider| provider.settings.issuer.clone())
    }

    /// True if browsers reach this host over TLS.
    pub fn is_secure(&self) -> bool {
        self.settings.certificate_file.is_some()
            || self.settings.public_url.as_ref().is_some_and(|url| url.starts_with("https:"))
    }
}
