//! Records that an unreachable destination was reached again.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Ends the backoff and resets the count of failures. Returns false, and writes nothing, if the destination was not
/// unreachable, or if its server has asked us to wait and that time has not passed.
pub async fn clear_pause(pool: &Pool, destination: Uuid) -> Result<bool, StoreError> {
    const ACT: &str = "clear_pause";
    let mut connection = pool.acquire(ACT).await?;
    let cleared = sqlx::query!(
        "-- store::clear_pause
         UPDATE destinations
         SET pause_failures = 0, unreachable_since = NULL, unreachable_until = NULL, probe_job_id = NULL, probe_until = NULL
         WHERE id = $1 AND pause_failures > 0 AND (asked_wait_until > clock_timestamp()) IS NOT TRUE",
        destination
    )
    .execute(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(cleared.rows_affected() == 1)
}
