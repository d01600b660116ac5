//! Queued → Rejected: policy has refused the job. The write applies only to the version of the job that policy
//! evaluated.

use uuid::Uuid;
use waybill_rules::job::status::Status;

use crate::database::boundary::{AskTheRow, Boundary, landed_if};
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::write::Write;

/// Rejects a queued job. It is refused if the job was claimed, canceled or edited meanwhile, or is in recovery mode. An
/// edit wakes the job, so policy evaluates it again.
pub async fn reject(
    pool: &Pool,
    job: Uuid,
    version: i32,
    rejection: serde_json::Value,
) -> Result<Write<()>, StoreError> {
    let boundary = Boundary {
        act: "reject",
        job,
        tenant: None,
        ask: AskTheRow::AfterALostAnswer,
        landed: landed_if(move |found| (found.status == Status::Rejected && found.version == version).then_some(())),
    };
    boundary
        .run(pool, async move |mut connection| {
            let written = sqlx::query!(
                "-- store::reject
                 UPDATE export_jobs SET status = 'Rejected', rejection = $3
                 WHERE id = $1 AND version = $2 AND status = (SELECT 'Queued')",
                job,
                version,
                rejection
            )
            .execute(&mut *connection)
            .await?;
            Ok((written.rows_affected() == 1).then_some(()))
        })
        .await
}
