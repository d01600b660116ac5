//! Automatic retries. A "standing order" is a person's decision, made in advance, to retry a destination's failed
//! deliveries that provably were not sent.

use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[schemars(rename = "StandingOrder")]
pub struct AutomaticRetry {
    /// Most replacements of one delivery; 0 withdraws the order before.
    pub times: i32,
    pub reason: String,
    pub by: String,
}

/// Stores a destination's new setting for automatic retries. Does nothing if the tenant has no such destination.
pub async fn set_automatic_retry(
    pool: &Pool,
    TenantId(tenant): TenantId,
    DestinationId(destination): DestinationId,
    order: &AutomaticRetry,
) -> Result<(), StoreError> {
    const ACT: &str = "set_automatic_retry";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query!(
        "-- store::set_automatic_retry
         INSERT INTO automatic_retries (destination_id, times, reason, ordered_by)
         SELECT id, $3, $4, $5 FROM destinations WHERE tenant_id = $1 AND id = $2",
        tenant,
        destination,
        order.times,
        order.reason,
        order.by
    )
    .execute(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
    .map(drop)
}

/// Returns the destination's active setting and its id, or `None` if automatic retries are off.
pub async fn automatic_retry(pool: &Pool, destination: Uuid) -> Result<Option<(i64, AutomaticRetry)>, StoreError> {
    const ACT: &str = "automatic_retry";
    let mut connection = pool.acquire(ACT).await?;
    let row = sqlx::query!(
        "-- store::automatic_retry
         SELECT id, times, reason, ordered_by FROM automatic_retries WHERE destination_id = $1 ORDER BY id DESC LIMIT 1",
        destination
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(row
        .filter(|row| row.times > 0)
        .map(|row| (row.id, AutomaticRetry { times: row.times, reason: row.reason, by: row.ordered_by })))
}

/// Creates at most `most` of the replacements that are due.
pub async fn create_automatic_retries(pool: &Pool, most: u16) -> Result<(), StoreError> {
    const ACT: &str = "create_automatic_retries";
    let mut connection = pool.acquire(ACT).await?;
    let created = sqlx::query!(
        r#"-- store::create_automatic_retries
           SELECT job AS "job!", replaces AS "replaces!", setting FROM create_automatic_retries($1)"#,
        i32::from(most)
    )
    .fetch_all(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    for row in created {
        tracing::info!(job = %row.job, replaces = %row.replaces, order = row.setting, "retried automatically");
    }
    Ok(())
}
