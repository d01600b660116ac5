//! The sweeper writes a new wake-up for jobs that have been queued for longer than a wake-up should take. This recovers
//! from a wake-up that the outbox, dispatcher or broker has lost. A second wake-up is harmless.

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

/// Wakes up to `most` jobs whose last wake-up is older than `older_than`, oldest first. It skips jobs that another
/// writer has locked, and jobs that are scheduled for later. If it returns fewer than `most`, no more are due.
///
/// A lost reply needs no special handling. Jobs that were swept are not due again, and the next sweep finds the others.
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
