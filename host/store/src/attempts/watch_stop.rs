//! Polls for attempts that were asked to stop. This only makes a stop faster. The guarantee comes from cutoff 2, which
//! refuses a job that has a stop request.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Returns those of the attempts that are running and were asked to stop.
pub async fn watch_stop(pool: &Pool, attempts: &[Uuid]) -> Result<Vec<Uuid>, StoreError> {
    const ACT: &str = "watch_stop";
    if attempts.is_empty() {
        return Ok(Vec::new());
    }
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_scalar!(
        r#"-- store::watch_stop
           SELECT attempt_id AS "attempt_id!" FROM export_jobs
           WHERE attempt_id = ANY($1) AND status = 'Running' AND stop_request_id IS NOT NULL"#,
        attempts
    )
    .fetch_all(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
}
