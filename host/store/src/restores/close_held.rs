//! Records a named person's confirmation that the partner has the file of a job in recovery mode.

use waybill_rules::ids::{AttemptId, JobId, TenantId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::outcomes::decision::OutcomeDecision;

/// Closes the job as delivered, and records the decision as an event of `attempt`. Returns false, and writes nothing,
/// if the job is not one that a restore has affected.
pub async fn close_held(
    pool: &Pool,
    TenantId(tenant): TenantId,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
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
