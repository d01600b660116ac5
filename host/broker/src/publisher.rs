//! The dispatcher's side of the broker, which is the database unless NATS is given.

use uuid::Uuid;
use waybill_store::{self as store, Pool, PublishedWakeup};

use crate::nats::Nats;
use crate::wakeup::{BrokerError, Published};

/// The dispatcher's side.
#[derive(Debug, Clone)]
pub struct Publisher {
    pool: Pool,
    nats: Option<Nats>,
}

impl Publisher {
    /// Over the dispatcher's pool.
    pub fn new(pool: Pool) -> Self {
        publisher_over(pool, None)
    }

    /// Publishes a wake-up for a job under its outbox row's id. The broker has it once this answers.
    pub async fn publish(&self, message: Uuid, job: Uuid) -> Result<Published, BrokerError> {
        Ok(publish_page(self, &[(message, job)]).await?.pop().unwrap_or(Published::NothingToWake))
    }
}

pub fn publisher_over(pool: Pool, nats: Option<Nats>) -> Publisher {
    Publisher { pool, nats }
}

/// Publishes messages with their jobs, and answers for each in order. After an error, some may have been published.
pub async fn publish_page(publisher: &Publisher, page: &[(Uuid, Uuid)]) -> Result<Vec<Published>, BrokerError> {
    let failed = |error| BrokerError::of("publish", error);
    if let Some(nats) = &publisher.nats {
        let jobs: Vec<Uuid> = page.iter().map(|(_, job)| *job).collect();
        return nats.publish(page, store::queued_destinations(&publisher.pool, &jobs).await.map_err(failed)?).await;
    }
    let published = store::publish_wakeups(&publisher.pool, page).await.map_err(failed)?;
    let answer = |published| match published {
        PublishedWakeup::Published { .. } => Published::Accepted,
        PublishedWakeup::Duplicate => Published::Duplicate,
        PublishedWakeup::NothingToWake => Published::NothingToWake,
    };
    Ok(published.into_iter().map(answer).collect())
}
