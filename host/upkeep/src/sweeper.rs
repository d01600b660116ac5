//! The sweeper wakes jobs that have been queued for longer than any wake-up should take.
//!
//! It is the fallback for a wake-up that was lost. A second wake-up does no harm, since only one claim can win. A job
//! that has to be woken repeatedly is logged, because something else is wrong then.

use std::time::Duration;

use waybill_store::{self as store, Pool, StoreError};

/// The most jobs that one statement wakes, so that a large backlog never becomes one long transaction.
const BATCH: u16 = 500;

/// A job that was swept this often is logged as a warning.
const TOO_OFTEN: i32 = 3;

pub struct Sweeper {
    pool: Pool,
    older_than: Duration,
    database_is_broker: bool,
}

impl Sweeper {
    /// `pool` must use recovery's database role. `older_than` must exceed the longest wait that a job may have in the
    /// queue.
    pub fn new(pool: Pool, older_than: Duration) -> Self {
        Self { pool, older_than, database_is_broker: false }
    }

    /// If the database is the broker, the sweeper can see that a job still has its wake-up, and skips that job.
    #[must_use]
    pub fn with_database_as_broker(self, database_is_broker: bool) -> Self {
        Self { database_is_broker, ..self }
    }

    /// Wakes every overdue job, and then creates the automatic retries that are due. Returns how many jobs it woke.
    pub async fn run_once(&self) -> Result<usize, StoreError> {
        let mut woken = 0;
        loop {
            let swept = store::sweep(&self.pool, self.older_than, BATCH, self.database_is_broker).await?;
            for job in swept.iter().flatten().filter(|job| job.sweep_count >= TOO_OFTEN) {
                tracing::warn!(job = %job.job, sweeps = job.sweep_count,
                    "a queued job had to be announced again; its notifications are not reaching a worker");
            }
            woken += swept.iter().flatten().count();
            if swept.len() < usize::from(BATCH) {
                store::create_automatic_retries(&self.pool, BATCH).await?;
                return Ok(woken);
            }
        }
    }
}
