//! A wake-up that came too early is handed back.

use std::time::Duration;

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Hands a wake-up back, so that any worker can receive it again after the delay. There is no limit on how often.
/// Returns false if this worker no longer holds it.
pub async fn hand_back_wakeup(pool: &Pool, message: Uuid, token: Uuid, delay: Duration) -> Result<bool, StoreError> {
    const ACT: &str = "hand_back_wakeup";
    let mut connection = pool.acquire(ACT).await?;
    let handed_back = sqlx::query!(
        "-- store::hand_back_wakeup
         UPDATE wakeups
         SET ready_at = clock_timestamp() + make_interval(secs => $3), taken_by = NULL, taken_token = NULL, taken_until = NULL
         WHERE message_id = $1 AND taken_token = $2",
        message,
        token,
        delay.as_secs_f64()
    )
    .execute(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(handed_back.rows_affected() == 1)
}
