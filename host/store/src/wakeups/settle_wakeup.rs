//! Deletes a wake-up that is no longer needed, because its job was claimed or there was nothing to do.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Settles a wake-up that this worker holds. Returns false if another worker has received it since, or it is already
/// settled. The caller can ignore that, because an extra wake-up is harmless.
pub async fn settle_wakeup(pool: &Pool, message: Uuid, token: Uuid) -> Result<bool, StoreError> {
    const ACT: &str = "settle_wakeup";
    let mut connection = pool.acquire(ACT).await?;
    let settled = sqlx::query!(
        "-- store::settle_wakeup
         DELETE FROM wakeups WHERE message_id = $1 AND taken_token = $2",
        message,
        token
    )
    .execute(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(settled.rows_affected() == 1)
}
