//! The sweeper's write: a fresh wake-up for jobs that are queued longer than any wake-up takes. It backs up outbox,
//! dispatcher and broker; a second wake-up does no harm.

use std::time::Duration;

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

const ACT: &str = "sweep";

/// A job that was woken again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SweptJob {
    pub job: Uuid,
    /// How often the sweeper has woken it. A count that keeps rising means that its wake-ups are being lost.
    pub sweep_count: i32,
}

/// Wakes at most `most` jobs whose last wake-up is older than this, the oldest first; rows that another writer holds
/// are left to the next sweep, and jobs scheduled for later to their time. Fewer than `most`: nothing more is due.
///
/// A lost reply needs no settling: what was swept is not due again, and what was not is found by the next sweep.
///
/// If the database is the broker, a job that still has its wake-up is not woken again, and is `None` in the page.
pub async fn sweep(
    pool: &Pool,
    older_than: Duration,
    most: u16,
    is_broker: bool,
) -> Result<Vec<Option<SweptJob>>, StoreError> {
    let query = sqlx::query_file!("src/wakeups/sweep.sql", older_than.as_secs_f64(), i64::from(most), is_broker);
    let rows = run!(pool, ACT, query.fetch_all)?;
    Ok(rows
        .into_iter()
        .map(|row| row.lost.then_some(SweptJob { job: row.job, sweep_count: row.sweep_count }))
        .collect())
}
