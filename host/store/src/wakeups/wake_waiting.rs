//! Wakes the jobs that wait at a destination, once nothing holds it up any more: policy has put their wake-ups off.
//!
//! A wake-up more than a job needs does no harm: what is not queued any more is not claimed. One that is lost costs the rest of the
//! delay.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Jobs that are woken at most, for one statement must not write for a backlog of millions. More follow as their delays end.
const MOST: i64 = 1000;

/// How many were woken. `None`: something holds the destination up, or the tenant has no such one; nothing was written.
pub async fn wake_waiting(pool: &Pool, tenant: Uuid, destination: Uuid) -> Result<Option<i64>, StoreError> {
    const ACT: &str = "wake_waiting";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_file_scalar!("src/wakeups/wake_waiting.sql", tenant, destination, MOST)
        .fetch_optional(&mut *connection)
        .await
        .map_err(|error| StoreError::sort(ACT, error))
}
