//! The sweeper: wakes jobs that are queued longer than any wake-up takes.
//!
//! It backs up outbox, dispatcher, broker and workers. A second wake-up does no harm, since only one
//! claim can win. A job that it has to wake again and again is told, because something else is wrong then.

use std::time::Duration;

use waybill_store::{self as store, Pool, StoreError};

/// Jobs that one statement wakes at most, so that a large backlog never becomes one long transaction.
const BATCH: u16 = 500;

/// Sweeps of one job from which on somebody should look at it.
const TOO_OFTEN: i32 = 3;

/// A sweeper.
pub struct Sweeper {
    pool: Pool,
    older_than: Duration,
    database_is_broker: bool,
}

impl Sweeper {
    /// Over recovery's pool. `older_than` must exceed the longest wait that a job may have in the queue.
    pub fn new(pool: Pool, older_than: Duration) -> Self {
        Self { pool, older_than, database_is_broker: false }
    }

    /// If the database is the broker, the sweeper can see that a job still has its wake-up, and skips that job.
    #[must_use]
    pub fn with_database_as_broker(self, database_is_broker: bool) -> Self {
        Self { database_is_broker, ..self }
    }

    /// Wakes every job that is due, and answers how many. Then it carries out standing orders.
    pub async fn run_once(&self) -> Result<usize, StoreError> {
        let mut woken = 0;
        loop {
            let swept = store::sweep_page(&self.pool, self.older_than, BATCH, self.database_is_broker).await?;
            for job in swept.iter().flatten().filter(|job| job.sweep_count >= TOO_OFTEN) {
                tracing::warn!(job = %job.job, sweeps = job.sweep_count, "a queued job had to be woken again; its wake-ups are not getting through");
            }
            woken += swept.iter().flatten().count();
            if swept.len() < usize::from(BATCH) {
                store::carry_out_standing_orders(&self.pool, BATCH).await?;
                return Ok(woken);
            }
        }
    }
}
