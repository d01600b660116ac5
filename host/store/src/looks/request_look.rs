//! Records a person's request to check the partner's server (a "look"). This only makes the check due. A reconciler
//! carries it out.

use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId, TenantId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Makes a check for an attempt due at once, even if its checks had ended, and records who asked. The pool must use the
/// database role `waybill_corrector`.
///
/// For the job of a set or run, this covers all its files. Returns the jobs whose checks are now due. It leaves out a job
/// that has sent nothing, has not ended, or is being checked. Repeating the call after a lost reply is safe.
pub async fn request_look(
    pool: &Pool,
    TenantId(tenant): TenantId,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    requested_by: &str,
) -> Result<Vec<Uuid>, StoreError> {
    const ACT: &str = "request_look";
    let mut connection = pool.acquire(ACT).await?;
    let requested = sqlx::query_file!("src/looks/request_look.sql", tenant, job, attempt, requested_by)
        .fetch_all(&mut *connection)
        .await
        .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(requested.into_iter().map(|row| row.job_id).collect())
}
