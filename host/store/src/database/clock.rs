//! The database's clock, for sentences about times on record. No statement is decided by what it says.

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
