//! A worker receives wake-ups for the destinations that it serves, and holds each for a while.

use std::time::Duration;

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// A wake-up that this worker holds. It only names the job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceivedWakeup {
    pub message: Uuid,
    pub job: Uuid,
    /// The job's destination when the message was published.
    pub destination: Uuid,
    /// The token that is needed to settle the wake-up or hand it back.
    pub token: Uuid,
    /// How often it has been received, this time included.
    pub deliveries: i32,
}

/// Receives up to `most` wake-ups, with the highest priority first. Within a priority, it takes one from each
/// destination in rotation, in the order of `destinations`, and the oldest of each first. A wake-up that is not settled
/// or handed back within `hold` can be received again by any worker. `token` must be new for each call.
///
/// If the reply is lost or the future is dropped, the wake-ups become available again after `hold`.
pub async fn receive_wakeups(
    pool: &Pool,
    worker: &str,
    token: Uuid,
    destinations: &[Uuid],
    most: u32,
    hold: Duration,
) -> Result<Vec<ReceivedWakeup>, StoreError> {
    const ACT: &str = "receive_wakeups";
    if destinations.is_empty() || most == 0 {
        return Ok(Vec::new());
    }
    let mut connection = pool.acquire(ACT).await?;
    let rows = sqlx::query_file!(
        "src/wakeups/receive_wakeups.sql",
        worker,
        token,
        destinations,
        i64::from(most),
        hold.as_secs_f64()
    )
    .fetch_all(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    let received = rows.into_iter().map(|row| ReceivedWakeup {
        message: row.message_id,
        job: row.job_id,
        destination: row.destination_id,
        token,
        deliveries: row.deliveries,
    });
    Ok(received.collect())
}
