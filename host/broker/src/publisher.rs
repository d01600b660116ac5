//! The dispatcher's side of the broker, which is the database unless NATS is given.

use uuid::Uuid;
use waybill_rules::ids::JobId;
use waybill_store::{self as store, Pool, PublishedWakeup};

use crate::nats::Nats;
use crate::wakeup::{BrokerError, Published};

/// Publishes wake-ups to the broker.
#[derive(Debug, Clone)]
pub struct Publisher {
    pool: Pool,
    nats: Option<Nats>,
}

impl Publisher {
    /// Creates a publisher on the dispatcher's pool, with the database as the broker.
    pub fn new(pool: Pool) -> Self {
        Self { pool, nats: None }
    }

    /// Uses NATS as the broker, if it is given.
    #[must_use]
    pub fn with_nats(self, nats: Option<Nats>) -> Self {
        Self { nats, ..self }
    }

    /// Publishes one wake-up for a job, under the id of its outbox row. The broker has it once this returns.
    pub async fn publish(&self, message: Uuid, JobId(job): JobId) -> Result<Published, BrokerError> {
        Ok(self.publish_page(&[(message, job)]).await?.pop().unwrap_or(Published::NothingToWake))
    }

    /// Publishes messages with their jobs, and returns a result for each in order. After an error, some may have been published.
    pub async fn publish_page(&self, page: &[(Uuid, Uuid)]) -> Result<Vec<Published>, BrokerError> {
        let failed = |error| BrokerError::of("publish", error);
        if let Some(nats) = &self.nats {
            let jobs: Vec<Uuid> = page.iter().map(|(_, job)| *job).collect();
            return nats.publish(page, store::queued_destinations(&self.pool, &jobs).await.map_err(failed)?).await;
        }
        let published = store::publish_wakeups(&self.pool, page).await.map_err(failed)?;
        let answer = |published| match published {
            PublishedWakeup::Published { .. } => Published::Accepted,
            PublishedWakeup::Duplicate => Published::Duplicate,
            PublishedWakeup::NothingToWake => Published::NothingToWake,
        };
        Ok(published.into_iter().map(answer).collect())
    }
}
