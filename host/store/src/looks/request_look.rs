//! A person asks for the next look at a partner now. It makes that look due and looks at nothing: a reconciler does.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Makes a look at an attempt due, one more where looking has ended, and records who asked. The pool logs in as `waybill_corrector`.
/// False if nothing was sent or the job has not ended, or if a look is under way; nothing was written then. Repeating it after a
/// lost answer is safe.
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
