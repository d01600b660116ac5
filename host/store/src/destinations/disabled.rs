//! Who disabled a destination last, and why.

use time::OffsetDateTime;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Who disabled a destination, when and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disabled {
    pub by: String,
    pub reason: String,
    pub at: OffsetDateTime,
}

/// Reads who disabled the destination last, if anybody did. It may have been enabled again since.
pub async fn disabled(pool: &Pool, destination: Uuid) -> Result<Option<Disabled>, StoreError> {
    const ACT: &str = "disabled";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_as!(
        Disabled,
        r#"-- store::disabled
           SELECT actor AS by, coalesce(detail ->> 'reason', '') AS "reason!", recorded_at AS at
           FROM audit
           WHERE target = $1 AND action IN ('disable_destination', 'retire_destination')
           ORDER BY id DESC
           LIMIT 1"#,
        destination.to_string()
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
}
