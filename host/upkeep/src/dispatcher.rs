//! The dispatcher publishes the wake-ups in the outbox to the broker, each at least once. A wake-up tells workers that
//! a job may be ready.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use waybill_broker::Publisher;
use waybill_outbox::{DispatcherError, DispatcherSettings, Drain, DrainPolicy, Drained};
use waybill_store::{self as store, BROKER_CHANNEL, Pool, StoreError};

pub struct Dispatcher(Drain);

impl Dispatcher {
    /// Creates a dispatcher with the default policy. `pool` must use the dispatcher's database role. After `stop`, a
    /// run ends with its current page.
    pub fn new(
        pool: Pool,
        publisher: Publisher,
        settings: DispatcherSettings,
        stop: CancellationToken,
    ) -> Result<Self, DispatcherError> {
        Self::with_policy(pool, publisher, settings, DrainPolicy::default(), stop)
    }

    /// Creates a dispatcher whose claim leases and dead letters follow `policy`.
    pub fn with_policy(
        pool: Pool,
        publisher: Publisher,
        settings: DispatcherSettings,
        policy: DrainPolicy,
        stop: CancellationToken,
    ) -> Result<Self, DispatcherError> {
        let channel = BROKER_CHANNEL.to_owned();
        Drain { channel, pool, emitter: Arc::new(publisher), settings, policy, stop }.checked().map(Self)
    }

    /// Hands over every wake-up that is due.
    pub async fn run_once(&self) -> Result<Drained, StoreError> {
        self.0.run_once().await
    }
}

/// Wakes the dispatcher whenever the database signals new jobs. It never returns. The dispatcher's polls cover any
/// signal that is missed.
pub async fn relay_outbox_hints(pool: Pool, dispatcher: Arc<Notify>) {
    loop {
        let Err(error) = listen(&pool, &dispatcher).await;
        tracing::debug!(%error, "not listening for new jobs; polling for them");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn listen(pool: &Pool, dispatcher: &Notify) -> Result<std::convert::Infallible, StoreError> {
    let mut hints = store::listen_outbox(pool).await?;
    loop {
        dispatcher.notify_one();
        hints.wait().await?;
    }
}
