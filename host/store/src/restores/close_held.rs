//! A named person records that the partner has the file of a job that is held back.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::outcomes::decision::OutcomeDecision;

/// False if the job is not held back, and nothing was written. `attempt` is the one that the event is filed under.
pub async fn close_held(
    pool: &Pool,
    tenant: Uuid,
    job: Uuid,
    attempt: Uuid,
    decision: &OutcomeDecision,
) -> Result<bool, StoreError> {
    const ACT: &str = "close_held";
    let detail = serde_json::json!({ "outcome": "Completed", "reason": decision.reason(), "evidence_ref": decision.evidence_ref() });
    let mut connection = pool.acquire(ACT).await?;
    let written = sqlx::query!(
        "-- store::close_held
         INSERT INTO export_attempt_events (job_id, attempt_id, kind, observed_by, detail)
         SELECT $2, $3, 'Reconciled', $4, $5 FROM close_job_in_recovery_mode($1, $2) AS closed WHERE closed",
        tenant,
        job,
        attempt,
        decision.by(),
        detail
    )
    .execute(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(written.rows_affected() == 1)
}
