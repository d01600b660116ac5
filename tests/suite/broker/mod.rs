//! Wake-ups on their way from the outbox to a worker, and what a worker reads before and during an attempt. The tests use a
//! real PostgreSQL and the real database roles. They let time pass by changing the rows' timestamps, not by sleeping.

mod both;
mod destinations;
mod dispatcher;
mod drain;
mod history;
mod postgres;

use std::time::Duration;

use uuid::Uuid;
use waybill_broker::{Published, Publisher, Receiver};
use waybill_rules::ids::JobId;
use waybill_rules::job::status::Role;
use waybill_store::{self as store, ClaimedEntry, Pool};
use waybill_tests::SeededDatabase;

pub const HOLD: Duration = Duration::from_secs(60);

pub fn receiver(db: &SeededDatabase, worker: &str) -> Receiver {
    Receiver::new(db.worker.clone(), worker, HOLD)
}

pub async fn publisher(db: &SeededDatabase) -> anyhow::Result<Publisher> {
    Ok(Publisher::new(db.pool(Role::Dispatcher).await?))
}

/// Publishes a wake-up for a queued job, and returns its message id.
pub async fn publish(publisher: &Publisher, job: Uuid) -> anyhow::Result<Uuid> {
    let message = Uuid::new_v4();
    let published = publisher.publish(message, JobId(job)).await?;
    anyhow::ensure!(published == Published::Accepted, "{published:?}");
    Ok(message)
}

/// Claims what the outbox holds, under a token of its own.
pub async fn claim(dispatcher: &Pool, page: u32) -> anyhow::Result<Vec<ClaimedEntry>> {
    Ok(store::claim_outbox(dispatcher, store::BROKER_CHANNEL, "dispatcher-1", Uuid::new_v4(), page, HOLD).await?)
}
