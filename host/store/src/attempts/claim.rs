//! Cutoff 1, the claim. One statement moves the job from Queued to Running, starts the lease and writes the event.
//!
//! The claim is refused if another worker was faster, if the job was canceled, edited or is scheduled for later, if its
//! destination is disabled or at a limit, or if the database has lost commits and nobody has accepted that loss.

use std::time::Duration;

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::model::{ClaimedJob, Digests, Replacement};

use crate::database::boundary::{AskTheRow, Boundary};
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::rows::file_facts;
use crate::database::write::Write;

const ACT: &str = "claim";

/// A worker's request to claim a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    pub job: Uuid,
    /// The version of the job that policy evaluated. An edit raises it, and so makes the claim fail.
    pub version: i32,
    /// The new attempt's id. It is generated before the claim, so that the worker can recognize its own claim after a
    /// lost reply, and is never reused.
    pub attempt: Uuid,
    pub worker: String,
    pub lease: Duration,
    /// The digests of the bundle that the attempt will use.
    pub digests: Digests,
}

/// Claims a job and deletes its `wakeup`, in one statement. After a lost reply it also returns `Written` if the job is
/// Running with this attempt.
pub async fn claim(pool: &Pool, claim: Claim, wakeup: Option<Uuid>) -> Result<Write<ClaimedJob>, StoreError> {
    claim_with_builder(pool, claim, wakeup, None).await
}

/// Like [`claim`], and also records which revision and builder build the file. A job that sends a kept file keeps the
/// value from the build of that file.
pub async fn claim_with_builder(
    pool: &Pool,
    claim: Claim,
    wakeup: Option<Uuid>,
    built_by: Option<String>,
) -> Result<Write<ClaimedJob>, StoreError> {
    let detail = serde_json::to_value(&claim.digests).map_err(|error| StoreError::unreadable(ACT, error))?;
    let Claim { job, version, attempt, worker, lease, digests: _ } = claim;
    let boundary = Boundary {
        act: ACT,
        job,
        tenant: None,
        // A statement that was thought lost may commit just before this one is sent again.
        ask: AskTheRow::Always,
        // After a lost reply, read the job's status, owner and contents in one statement, so that they are consistent.
        landed: Box::new(move |connection, _| {
            Box::pin(async move {
                let row = sqlx::query_file_as!(Row, "src/attempts/claimed.sql", job, attempt)
                    .fetch_optional(connection)
                    .await
                    .map_err(|error| StoreError::sort(ACT, error))?;
                Ok(row.map(|row| (job, attempt, row)))
            })
        }),
    };
    let answer = boundary
        .run(pool, async move |mut connection| {
            let row = sqlx::query_file_as!(
                Row,
                "src/attempts/claim.sql",
                job,
                attempt,
                version,
                worker,
                lease.as_secs_f64(),
                detail,
                wakeup,
                built_by
            )
            .fetch_optional(&mut *connection)
            .await?;
            Ok(row.map(|row| (job, attempt, row)))
        })
        .await?;
    Ok(match answer {
        Write::Written((job, attempt, row)) => Write::Written(claimed(JobId(job), AttemptId(attempt), row)?),
        Write::Refused(found) => Write::Refused(found),
        Write::Absent => Write::Absent,
    })
}

struct Row {
    tenant_id: Uuid,
    attempt_count: i32,
    version: i32,
    destination_id: Uuid,
    delivery_key: String,
    scope: serde_json::Value,
    created_at: OffsetDateTime,
    replaces_job_id: Option<Uuid>,
    overwrite_agreed: bool,
    original_name: Option<String>,
    original_bytes: Option<i64>,
    original_sha256: Option<Vec<u8>>,
}

fn claimed(JobId(job): JobId, AttemptId(attempt): AttemptId, row: Row) -> Result<ClaimedJob, StoreError> {
    let original_expected = file_facts(ACT, row.original_name, row.original_bytes, row.original_sha256)?;
    Ok(ClaimedJob {
        id: job,
        tenant: row.tenant_id,
        attempt,
        attempt_count: row.attempt_count,
        destination: row.destination_id,
        delivery_key: row.delivery_key,
        created_at: row.created_at,
        version: row.version,
        scope: row.scope,
        replacement: row.replaces_job_id.map(|original| Replacement {
            original,
            overwrite_agreed: row.overwrite_agreed,
            original_expected,
        }),
    })
}
