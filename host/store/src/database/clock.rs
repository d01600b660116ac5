//! Reads the database's clock, for messages that compare stored times with the present. No write depends on this value.

use time::OffsetDateTime;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Returns the database's current time.
pub async fn clock(pool: &Pool) -> Result<OffsetDateTime, StoreError> {
    const ACT: &str = "clock";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_scalar!(
        r#"-- store::clock
         SELECT clock_timestamp() AS "now!""#
    )
    .fetch_one(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
}
