//! What waits for a person after a restore or failover.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// A job whose record may be behind what happened.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
pub struct HeldJob {
    pub job: Uuid,
    pub tenant: Uuid,
    pub destination: Uuid,
    pub destination_name: String,
    pub delivery_key: String,
    pub status: String,
}

/// The jobs that are held back, by destination and age.
pub async fn held_jobs(pool: &Pool) -> Result<Vec<HeldJob>, StoreError> {
    const ACT: &str = "held_jobs";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_as!(
        HeldJob,
        "-- store::held_jobs
         SELECT job.id AS job, job.tenant_id AS tenant, job.destination_id AS destination,
                destination.name AS destination_name, job.delivery_key, job.status
         FROM export_jobs AS job
         JOIN destinations AS destination ON destination.id = job.destination_id
         WHERE job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
           AND (job.status <> 'OutcomeUnknown' OR job.publish_intended_at IS NULL)
           AND NOT history_is_known(job.id, job.known_system, job.known_timeline, job.status = 'OutcomeUnknown')
         ORDER BY destination.name, job.created_at"
    )
    .fetch_all(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
}

/// True from a restore or failover until it is accepted for all jobs. New jobs wait too meanwhile.
pub async fn installation_is_held(pool: &Pool) -> Result<bool, StoreError> {
    const ACT: &str = "installation_is_held";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_scalar!(
        r#"-- store::installation_is_held
           SELECT installation_is_held() AS "held!""#
    )
    .fetch_one(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
}
