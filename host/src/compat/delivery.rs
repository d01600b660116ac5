//! What version 0.2.0 exported as `waybill::delivery`.
#![expect(deprecated, reason = "the released resources are deprecated for outside callers")]

use std::time::Duration;

use tokio_util::sync::CancellationToken;
pub use waybill_delivery::RetrySettings as Bounds;
use waybill_rules::policy::{DestinationRules, PolicyInput};
use waybill_store::PolicyFacts;

use super::attempt::Means;
use super::broker::Receiver;
use super::plugin::{Registry, Served};
use super::store::Pool;

pub mod keeper {
    pub use waybill_delivery::{LeaseHandle as Held, LeaseKeeper as Keeper, Renewal, RenewalQuery as Renew};
}

pub mod stop_watcher {
    pub use waybill_delivery::{StopRequestQuery as Asked, StopWatcher, WatchGuard as Watched};
}

/// The released shape of [`waybill_delivery::WorkerParts`].
pub struct WorkerParts {
    pub name: String,
    pub pool: Pool,
    pub keeper_pool: Pool,
    pub receiver: Receiver,
    pub poll: Duration,
    pub registry: Registry,
    pub means: Means,
    pub lease: Duration,
    pub renew_every: Duration,
    pub watch_stop_every: Duration,
    pub concurrency: usize,
    pub bounds: Bounds,
}

/// A worker that is made from the released [`WorkerParts`]. A part that was added since gets its default.
pub struct Worker(waybill_delivery::Worker);

impl Worker {
    pub fn new(parts: WorkerParts) -> Self {
        Self(waybill_delivery::Worker::new(waybill_delivery::WorkerParts {
            name: parts.name,
            pool: parts.pool,
            keeper_pool: parts.keeper_pool,
            receiver: parts.receiver,
            poll: parts.poll,
            registry: parts.registry.0,
            resources: parts.means.into(),
            uploads: waybill_uploads::Uploads::default(),
            lease: parts.lease,
            renew_every: parts.renew_every,
            watch_stop_every: parts.watch_stop_every,
            concurrency: parts.concurrency,
            retries: parts.bounds,
        }))
    }

    pub async fn run(&self, shutdown: CancellationToken, grace: Duration) -> bool {
        self.0.run(shutdown, grace).await
    }
}

pub fn policy_input<'a>(
    read: &'a PolicyFacts,
    served: Option<&'a Served>,
    unserved: &'a DestinationRules,
) -> PolicyInput<'a> {
    let mut facts =
        waybill_delivery::policy_input(read, None, served.map_or(unserved, |served| &served.destination.rules));
    if let Some((destination, served)) = facts.destination.as_mut().zip(served) {
        (destination.served, destination.keys) = (true, served.bundle.manifest.names.key.as_ref());
    }
    facts
}
