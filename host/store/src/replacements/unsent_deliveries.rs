//! The failed deliveries of a destination of which nothing can have reached the partner.

use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
pub struct UnsentDelivery {
    /// The original.
    pub job: Uuid,
    pub delivery_key: String,
    /// Of the key's latest job.
    pub failure_reason: String,
}

/// Returns the unsent deliveries whose original job was created at `since` or later, oldest first.
pub async fn unsent_deliveries(
    pool: &Pool,
    TenantId(tenant): TenantId,
    DestinationId(destination): DestinationId,
    since: Option<time::OffsetDateTime>,
) -> Result<Vec<UnsentDelivery>, StoreError> {
    const ACT: &str = "unsent_deliveries";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_as!(
        UnsentDelivery,
        r#"-- store::unsent_deliveries
           SELECT job.id AS job, job.delivery_key, unsent.failure_reason AS "failure_reason!"
           FROM unsent_deliveries($2) AS unsent
           JOIN export_jobs AS job ON job.id = unsent.original
           WHERE job.tenant_id = $1 AND ($3::timestamptz IS NULL OR job.created_at >= $3)
           ORDER BY job.created_at"#,
        tenant,
        destination,
        since
    )
    .fetch_all(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
}
