//! Wakes a destination's queued jobs once it is no longer blocked. Policy has delayed their wake-ups, so they would
//! otherwise keep waiting.
//!
//! An extra wake-up is harmless, because only a queued job can be claimed. If one is lost, the job only waits for the
//! rest of its delay.

use waybill_rules::ids::{DestinationId, TenantId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// The most jobs to wake, so that one statement never writes a backlog of millions. The others follow as their delays
/// end.
const MOST: i64 = 1000;

/// Returns how many jobs were woken. Returns `None`, and writes nothing, if the destination is still blocked or the
/// tenant has no such destination.
pub async fn wake_waiting(
    pool: &Pool,
    TenantId(tenant): TenantId,
    DestinationId(destination): DestinationId,
) -> Result<Option<i64>, StoreError> {
    const ACT: &str = "wake_waiting";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_file_scalar!("src/wakeups/wake_waiting.sql", tenant, destination, MOST)
        .fetch_optional(&mut *connection)
        .await
        .map_err(|error| StoreError::sort(ACT, error))
}
