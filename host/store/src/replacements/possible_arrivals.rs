//! The attempts of a key whose file the partner may have.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// An attempt that may have arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival {
    pub job: Uuid,
    pub attempt: Uuid,
    /// Its publish may still take effect.
    pub open: bool,
}

/// Returns the attempts of this job's delivery that may have arrived, including its own, oldest first.
pub async fn possible_arrivals(pool: &Pool, job: Uuid) -> Result<Vec<Arrival>, StoreError> {
    const ACT: &str = "possible_arrivals";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_as!(
        Arrival,
        r#"-- store::possible_arrivals
           SELECT other.id AS job, other.attempt_id AS "attempt!",
                  other.id IN (SELECT job_id FROM open_attempts(own.tenant_id, own.delivery_key)) AS "open!"
           FROM export_jobs AS own
           JOIN export_jobs AS other USING (tenant_id, delivery_key)
           WHERE own.id = $1 AND other.delivery_authorized_at IS NOT NULL AND may_have_arrived(other)
           ORDER BY other.created_at"#,
        job
    )
    .fetch_all(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
}
