//! Marks a destination as needing attention: a person has to fix something, such as a key that the partner refuses. Its
//! jobs wait, without using up attempts, until the destination is resumed.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::storable;

/// Marks a destination. Marking it again replaces the reason and keeps the original time. Returns false if there is no
/// such destination.
pub async fn mark_attention(pool: &Pool, destination: Uuid, why: &str) -> Result<bool, StoreError> {
    const ACT: &str = "mark_attention";
    let mut connection = pool.acquire(ACT).await?;
    let marked = sqlx::query!(
        "-- store::mark_attention
         UPDATE destinations SET attention_since = coalesce(attention_since, clock_timestamp()), attention_why = $2
         WHERE id = $1",
        destination,
        storable::text(why)
    )
    .execute(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(marked.rows_affected() == 1)
}
