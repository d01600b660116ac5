//! Records a person's request to check the partner's server (a "look"). This only makes the check due. A reconciler
//! carries it out.

use waybill_rules::ids::{AttemptId, JobId, TenantId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Makes a check for an attempt due at once, even if its checks had ended, and records who asked. The pool must use the
/// database role `waybill_corrector`.
///
/// Returns false, and writes nothing, if nothing was sent, the job has not ended, or a check is in progress. Repeating
/// the call after a lost reply is safe.
pub async fn request_look(
    pool: &Pool,
    TenantId(tenant): TenantId,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    requested_by: &str,
) -> Result<bool, StoreError> {
    const ACT: &str = "request_look";
    let mut connection = pool.acquire(ACT).await?;
    let requested = sqlx::query_file!("src/looks/request_look.sql", tenant, job, attempt, requested_by)
        .fetch_optional(&mut *connection)
        .await
        .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(requested.is_some())
}
