//! Reads one job's row, and finds the jobs that match an id or key that a person has typed.

use std::ops::RangeInclusive;

use uuid::Uuid;
use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::job::model::Job;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::rows::JobRow;
use crate::database::statement::run;

const ACT: &str = "find_job";

/// Finds a job of any tenant. This is for workers and other background tasks. A tenant's request uses
/// [`find_tenant_job`].
pub async fn find_job(pool: &Pool, job: Uuid) -> Result<Option<Job>, StoreError> {
    read(pool, JobId(job), None).await
}

/// A tenant's job. Another tenant's looks exactly like a missing one.
pub async fn find_tenant_job(pool: &Pool, TenantId(tenant): TenantId, job: JobId) -> Result<Option<Job>, StoreError> {
    read(pool, job, Some(tenant)).await
}

async fn read(pool: &Pool, JobId(job): JobId, tenant: Option<Uuid>) -> Result<Option<Job>, StoreError> {
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_file_as!(JobRow, "src/jobs/find_job.sql", job, tenant)
        .fetch_optional(&mut *connection)
        .await
        .map_err(|error| StoreError::sort(ACT, error))?
        .map(|row| row.into_job(ACT))
        .transpose()
}

/// These jobs, with the originals and replacements that share their delivery keys, newest first. The caller must check
/// their tenants.
pub async fn jobs_of_deliveries(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<Job>, StoreError> {
    const ACT: &str = "jobs_of_deliveries";
    let query = sqlx::query_file_as!(JobRow, "src/jobs/of_deliveries.sql", jobs);
    run!(pool, ACT, query.fetch_all)?.into_iter().map(|row| row.into_job(ACT)).collect()
}

/// A job that a person may mean by what they typed.
#[derive(Debug)]
pub struct NamedJob {
    pub id: Uuid,
    /// True if it was found by its delivery key, and false if by its id.
    pub by_key: bool,
    pub is_original: bool,
}

/// The first few of a tenant's jobs whose ids are in the range, and all with the delivery key, each group oldest first.
/// With `destinations`, only their jobs count.
pub async fn jobs_named(
    pool: &Pool,
    tenant: Uuid,
    destinations: Option<&[Uuid]>,
    ids: Option<&RangeInclusive<Uuid>>,
    delivery_key: &str,
) -> Result<Vec<NamedJob>, StoreError> {
    let query = sqlx::query_as!(
        NamedJob,
        r#"-- store::jobs_named
        SELECT id AS "id!", by_key AS "by_key!", replaces_job_id IS NULL AS "is_original!"
        FROM ((SELECT id, false AS by_key, replaces_job_id, created_at FROM export_jobs
               WHERE tenant_id = $1 AND id BETWEEN $2 AND $3 AND coalesce(destination_id = ANY ($5), true) ORDER BY id LIMIT 3)
              UNION ALL
              SELECT id, true, replaces_job_id, created_at FROM export_jobs
              WHERE tenant_id = $1 AND delivery_key = $4 AND coalesce(destination_id = ANY ($5), true)) AS named
        ORDER BY created_at, id"#,
        tenant,
        ids.map(|ids| *ids.start()),
        ids.map(|ids| *ids.end()),
        delivery_key,
        destinations
    );
    run!(pool, "jobs_named", query.fetch_all)
}
