//! One job, as its row tells it.

use uuid::Uuid;
use waybill_rules::job::model::Job;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::rows::JobRow;
use crate::database::statement::run;

const ACT: &str = "find_job";

/// The job of a wake-up, whatever tenant it belongs to. For actors; a tenant's request uses [`find_tenant_job`].
pub async fn find_job(pool: &Pool, job: Uuid) -> Result<Option<Job>, StoreError> {
    read(pool, job, None).await
}

/// A tenant's job. Another tenant's looks exactly like a missing one.
pub async fn find_tenant_job(pool: &Pool, tenant: Uuid, job: Uuid) -> Result<Option<Job>, StoreError> {
    read(pool, job, Some(tenant)).await
}

async fn read(pool: &Pool, job: Uuid, tenant: Option<Uuid>) -> Result<Option<Job>, StoreError> {
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_file_as!(JobRow, "src/jobs/find_job.sql", job, tenant)
        .fetch_optional(&mut *connection)
        .await
        .map_err(|error| StoreError::sort(ACT, error))?
        .map(|row| row.into_job(ACT))
        .transpose()
}

/// The first few ids of a tenant's jobs in a range, for an id that was shortened.
pub async fn job_ids_between(pool: &Pool, tenant: Uuid, first: Uuid, last: Uuid) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::job_ids_between
        SELECT id FROM export_jobs WHERE tenant_id = $1 AND id BETWEEN $2 AND $3 ORDER BY id LIMIT 3",
        tenant,
        first,
        last
    );
    run!(pool, "job_ids_between", query.fetch_all)
}
