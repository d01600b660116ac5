//! Reads the latest server check of a destination in its current configuration.

use time::OffsetDateTime;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// A finished server check, as it is stored.
#[derive(Debug, Clone, PartialEq)]
pub struct RecordedCheck {
    pub id: Uuid,
    pub requested_by: String,
    pub finished_at: OffsetDateTime,
    /// Banner and extensions.
    pub server: Option<serde_json::Value>,
    pub proof: Option<serde_json::Value>,
    pub seen: Option<serde_json::Value>,
    pub problem: Option<String>,
}

/// Returns the check with this digest that finished last, whatever its result was.
pub async fn latest_check(pool: &Pool, destination: Uuid, checked: &str) -> Result<Option<RecordedCheck>, StoreError> {
    const ACT: &str = "latest_check";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_as!(
        RecordedCheck,
        r#"-- store::latest_check
           SELECT id, requested_by, finished_at AS "finished_at!", server, proof, seen, problem
           FROM server_checks
           WHERE destination_id = $1 AND checked = $2 AND finished_at IS NOT NULL
           ORDER BY finished_at DESC LIMIT 1"#,
        destination,
        checked
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
}
