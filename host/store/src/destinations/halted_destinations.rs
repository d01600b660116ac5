//! The destinations whose server no host may contact until a person says so.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Returns the destinations that are disabled or need attention. Retirement alone does not halt a destination, because
/// its partner may still answer.
pub async fn halted_destinations(pool: &Pool) -> Result<Vec<Uuid>, StoreError> {
    const ACT: &str = "halted_destinations";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_scalar!(
        "-- store::halted_destinations
         SELECT id FROM destinations WHERE NOT (enabled OR is_retired(id)) OR attention_since IS NOT NULL"
    )
    .fetch_all(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
}
