//! What all requests to one server share.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;

use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use ipnet::IpNet;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;
use waybill_api::Gateway;

use crate::oidc::Provider;
use crate::problem::Problem;
use crate::settings::{Http, SettingError};

/// The limit for sign-ins, and for requests without a valid token, from one address.
const STRANGERS_PER_MINUTE: NonZeroU32 = NonZeroU32::MIN.saturating_add(59);
pub(crate) const MOST_STREAMS: usize = 128;
/// Each upload holds a chunk of its file in memory.
const MOST_UPLOADS: usize = 32;
/// So does each download.
const MOST_DOWNLOADS: usize = 16;

pub(crate) struct Site {
    pub settings: Http,
    pub gateway: Gateway,
    pub provider: Option<Provider>,
    pub proxies: Vec<IpNet>,
    pub by_token: DefaultKeyedRateLimiter<Uuid>,
    pub by_address: DefaultKeyedRateLimiter<IpAddr>,
    pub streams: Arc<Semaphore>,
    uploads: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
    /// The tasks of connections, and of writes whose clients may have disconnected.
    pub tasks: TaskTracker,
    pub stop: CancellationToken,
}

/// What is known of a request before its token is read.
#[derive(Clone)]
pub(crate) struct Visit {
    pub request_id: String,
    pub address: IpAddr,
}

impl Site {
    pub fn new(settings: &Http, gateway: Gateway, stop: CancellationToken) -> Result<Self, SettingError> {
        let network = |text: &String| {
            let parsed = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
            parsed.map_err(|_| {
                SettingError(format!(
                    "[http] trusted_proxies: {text:?} is neither an address nor a network such as 10.0.0.0/8"
                ))
            })
        };
        Ok(Self {
            provider: settings
                .oidc
                .as_ref()
                .map(|oidc| Provider::new(oidc, settings.public_url.as_deref()))
                .transpose()?,
            proxies: settings.trusted_proxies.iter().map(network).collect::<Result<_, _>>()?,
            by_token: RateLimiter::keyed(Quota::per_second(settings.requests_per_second)),
            by_address: RateLimiter::keyed(Quota::per_minute(STRANGERS_PER_MINUTE)),
            streams: Arc::new(Semaphore::new(MOST_STREAMS)),
            uploads: Arc::new(Semaphore::new(MOST_UPLOADS)),
            downloads: Arc::new(Semaphore::new(MOST_DOWNLOADS)),
            tasks: TaskTracker::new(),
            settings: settings.clone(),
            gateway,
            stop,
        })
    }

    pub fn place_for_upload(&self) -> Result<tokio::sync::OwnedSemaphorePermit, Problem> {
        let busy = |_| Problem::new(429, "Busy", "this host is receiving as many files as it can; try again");
        Arc::clone(&self.uploads).try_acquire_owned().map_err(busy)
    }

    pub fn place_for_download(&self) -> Result<tokio::sync::OwnedSemaphorePermit, Problem> {
        let busy = |_| Problem::new(429, "Busy", "this host is giving as many files as it can; try again");
        Arc::clone(&self.downloads).try_acquire_owned().map_err(busy)
    }

    /// True if browsers reach this host over TLS.
    pub fn is_secure(&self) -> bool {
        self.settings.certificate_file.is_some()
            || self.settings.public_url.as_ref().is_some_and(|url| url.starts_with("https:"))
    }
}
