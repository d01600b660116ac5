//! Makes sure that the NATS stream exists, and wakes every queued job if the stream was lost.

use std::sync::atomic::{AtomicBool, Ordering};

use waybill_broker::{BrokerError, Nats};
use waybill_store::{self as store, Pool, StoreError};

pub struct StreamKeeper {
    nats: Nats,
    pool: Pool,
    /// This stays set if the database fails, so that the next run tries again. If the host dies, the sweeper wakes the
    /// jobs.
    jobs_need_waking: AtomicBool,
}

#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    #[error(transparent)]
    Broker(#[from] BrokerError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl StreamKeeper {
    /// `pool` must use recovery's database role.
    pub fn new(nats: Nats, pool: Pool) -> Self {
        Self { nats, pool, jobs_need_waking: AtomicBool::new(false) }
    }

    pub async fn run_once(&self) -> Result<(), StreamError> {
        self.jobs_need_waking.fetch_or(self.nats.ensure_stream().await?, Ordering::Relaxed);
        if self.jobs_need_waking.load(Ordering::Relaxed) {
            let jobs = store::wake_all(&self.pool).await?;
            self.jobs_need_waking.store(false, Ordering::Relaxed);
            tracing::info!(jobs, "the broker had no stream; creating it, and announcing all queued jobs again");
        }
        Ok(())
    }
}
