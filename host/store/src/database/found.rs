//! Reads a job's state and owner together. This explains why a write was refused, and shows whether a write took effect
//! when its reply was lost.

use uuid::Uuid;
use waybill_rules::ids::JobId;
use waybill_rules::job::status::{FailureReason, Status};

use crate::database::connection::Connection;
use crate::database::error::{StoreError, stored};
use crate::database::pools::Pool;

const ACT: &str = "found";

/// The state and owner of a job at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts of one row, every combination of which occurs")]
pub struct JobSnapshot {
    pub status: Status,
    pub version: i32,
    /// The attempt that owns the job, or that owned it last.
    pub attempt: Option<Uuid>,
    pub attempt_count: i32,
    pub stop_request: Option<Uuid>,
    /// True if cutoff 2 was crossed.
    pub authorized: bool,
    /// True if the publish fence was passed.
    pub publish_intended: bool,
    pub failure_reason: Option<FailureReason>,
    /// False while the job is scheduled for later.
    pub due: bool,
    /// False while its destination is disabled.
    pub destination_enabled: bool,
    /// False while the job is in recovery mode, after a restore or failover that nobody has accepted for it.
    pub history_known: bool,
    /// On a replacement: its original's status.
    pub original: Option<Status>,
}

impl JobSnapshot {
    /// True if the job has this status and belongs to this attempt.
    pub fn is(&self, status: Status, attempt: Uuid) -> bool {
        self.status == status && self.attempt == Some(attempt)
    }
}

/// Reads state and ownership of a job; `None` if there is no such job.
pub async fn found(pool: &Pool, job: Uuid) -> Result<Option<JobSnapshot>, StoreError> {
    let mut connection = pool.acquire(ACT).await?;
    read(&mut connection, JobId(job), None).await
}

/// Reads a job's snapshot on the given connection. With a `tenant`, another tenant's job counts as missing.
pub(crate) async fn read(
    connection: &mut Connection,
    JobId(job): JobId,
    tenant: Option<Uuid>,
) -> Result<Option<JobSnapshot>, StoreError> {
    let row = sqlx::query_file!("src/database/found.sql", job, tenant)
        .fetch_optional(connection)
        .await
        .map_err(|error| StoreError::sort(ACT, error))?;
    let Some(row) = row else { return Ok(None) };
    Ok(Some(JobSnapshot {
        status: stored(ACT, &row.status)?,
        version: row.version,
        attempt: row.attempt_id,
        attempt_count: row.attempt_count,
        stop_request: row.stop_request_id,
        authorized: row.authorized,
        publish_intended: row.publish_intended,
        failure_reason: row.failure_reason.as_deref().map(|code| stored(ACT, code)).transpose()?,
        due: row.due,
        destination_enabled: row.destination_enabled,
        history_known: row.history_known,
        original: row.original_status.as_deref().map(|status| stored(ACT, status)).transpose()?,
    }))
}
