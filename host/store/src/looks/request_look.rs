//! Records a person's request for a look. It only makes the look due, and a reconciler then does it.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Makes a look at an attempt due now, even if its looks had ended, and records who asked. The pool must log in as
/// `waybill_corrector`.
///
/// Returns false, and writes nothing, if nothing was sent, the job has not ended, or a look is under way. Repeating the
/// call after a lost reply is safe.
pub async fn request_look(
    pool: &Pool,
    tenant: Uuid,
    job: Uuid,
    attempt: Uuid,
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
