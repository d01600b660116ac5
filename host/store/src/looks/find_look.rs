//! Reads when the partner's server is next checked for an attempt, and until when, for display to people.

use time::OffsetDateTime;
use waybill_rules::ids::{AttemptId, JobId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// The schedule of later checks for an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LaterLooks {
    pub next: ComingLook,
    /// The number of checks so far.
    pub looks: u32,
    /// When the checks for an acknowledgment end. `None` while the outcome is still unknown.
    pub until: Option<OffsetDateTime>,
}

/// The next check for an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ComingLook {
    /// It is due at this time.
    At(OffsetDateTime),
    /// It is due, and waits for a host that can make it.
    Due,
    /// A host is making the check.
    UnderWay,
    /// No further check is planned.
    Never,
}

/// Reads the schedule of checks for an attempt. The caller must have verified that the job belongs to its tenant.
pub async fn find_look(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
) -> Result<LaterLooks, StoreError> {
    const ACT: &str = "find_look";
    let mut connection = pool.acquire(ACT).await?;
    let row = sqlx::query!(
        r#"-- store::find_look
           SELECT looks, next_at, ended_at IS NOT NULL AS "ended!", next_at <= clock_timestamp() AS "due!",
                  token IS NOT NULL AND expires_at >= clock_timestamp() AS "held!",
                  CASE purpose WHEN 'acknowledgment' THEN until END AS until
           FROM looks WHERE job_id = $1 AND attempt_id = $2"#,
        job,
        attempt
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    let Some(row) = row else { return Ok(LaterLooks { next: ComingLook::Never, looks: 0, until: None }) };
    let next = match (row.ended, row.held, row.due) {
        (true, ..) => ComingLook::Never,
        (false, true, _) => ComingLook::UnderWay,
        (false, false, true) => ComingLook::Due,
        (false, false, false) => ComingLook::At(row.next_at),
    };
    let looks = u32::try_from(row.looks).map_err(|error| StoreError::unreadable(ACT, error))?;
    Ok(LaterLooks { next, looks, until: row.until })
}
