//! Resumes a destination after a person has fixed it, so that its jobs run again. The same statement records in the
//! audit what had been wrong.

use waybill_rules::ids::{DestinationId, TenantId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// What was found when a destination was resumed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resumed {
    /// What had needed attention.
    pub attention_why: Option<String>,
    /// True if the destination was unreachable.
    pub was_paused: bool,
}

/// Clears a destination's need for attention and its backoff. Returns `None`, and writes nothing, if the tenant has no
/// such destination.
pub async fn resume_destination(
    pool: &Pool,
    TenantId(tenant): TenantId,
    DestinationId(destination): DestinationId,
    resumed_by: &str,
) -> Result<Option<Resumed>, StoreError> {
    const ACT: &str = "resume_destination";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_file_as!(Resumed, "src/destinations/resume_destination.sql", tenant, destination, resumed_by)
        .fetch_optional(&mut *connection)
        .await
        .map_err(|error| StoreError::sort(ACT, error))
}
