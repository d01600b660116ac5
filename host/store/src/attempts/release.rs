//! A worker gives a job back before cutoff 2, for example because the partner is unreachable or the host is shutting
//! down.
//!
//! One statement chooses the job's next status. It becomes Stopped if a stop request is recorded, and Failed if it has
//! used up its attempts. Otherwise it goes back to the queue, with a wake-up that is ready after the backoff.

use std::time::Duration;

use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::status::{FailureReason, Status};

use crate::database::boundary::{AskTheRow, Boundary};
use crate::database::connection::Connection;
use crate::database::error::{StoreError, stored};
use crate::database::found::JobSnapshot;
use crate::database::pools::Pool;
use crate::database::storable;
use crate::database::write::Write;

const ACT: &str = "release";

/// What a worker hands back, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    pub job: Uuid,
    pub attempt: Uuid,
    pub worker: String,
    /// For operators, without personal data.
    pub why: String,
    /// The delay until the job is woken again.
    pub backoff: Duration,
    /// A job that has had this many attempts is not queued again.
    pub max_attempts: i32,
}

/// Where the job went.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Released {
    Queued,
    /// A stop request had been recorded.
    Stopped,
    /// It had used up its attempts: `Failed/AttemptsExhausted`.
    AttemptsExhausted,
}

/// Releases a job that this attempt owns. It is refused if the attempt has lost the job or is past cutoff 2.
///
/// `counts` is false if the reason is the host's own, such as a shutdown. The attempt then does not count against the cap.
pub async fn release(pool: &Pool, release: Release, counts: bool) -> Result<Write<Released>, StoreError> {
    let Release { job, attempt, worker, why, backoff, max_attempts } = release;
    let max_attempts = if counts { max_attempts } else { i32::MAX };
    let detail = storable::document(
        serde_json::json!({ "why": why, "backoff_seconds": backoff.as_secs(), "uncounted": !counts }),
    );
    let boundary = Boundary {
        act: ACT,
        job,
        tenant: None,
        ask: AskTheRow::AfterALostAnswer,
        landed: Box::new(move |connection, found| {
            let found = found.clone();
            Box::pin(async move { released_before(connection, JobId(job), AttemptId(attempt), &found).await })
        }),
    };
    let answer = boundary
        .run(pool, async move |mut connection| {
            let row = sqlx::query_file!(
                "src/attempts/release.sql",
                job,
                attempt,
                max_attempts,
                backoff.as_secs_f64(),
                worker,
                detail
            )
            .fetch_optional(&mut *connection)
            .await?;
            Ok(row.map(|row| row.status))
        })
        .await?;
    Ok(match answer {
        Write::Written(status) => match stored(ACT, &status)? {
            Status::Stopped => Write::Written(Released::Stopped),
            Status::Failed => Write::Written(Released::AttemptsExhausted),
            Status::Queued
            | Status::Running
            | Status::Delivering
            | Status::Canceled
            | Status::Rejected
            | Status::Completed
            | Status::OutcomeUnknown => Write::Written(Released::Queued),
        },
        Write::Refused(found) => Write::Refused(found),
        Write::Absent => Write::Absent,
    })
}

/// Finds out after a lost reply whether the release committed, and returns the job's status if so. A requeued job's row
/// does not name the attempt, so in that case the event is the proof.
async fn released_before(
    connection: &mut Connection,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    found: &JobSnapshot,
) -> Result<Option<String>, StoreError> {
    let ended_here = found.is(Status::Stopped, attempt)
        || (found.is(Status::Failed, attempt) && found.failure_reason == Some(FailureReason::AttemptsExhausted));
    if ended_here {
        return Ok(Some(found.status.as_str().to_owned()));
    }
    let released = sqlx::query_scalar!(
        r#"-- store::release, after a lost answer
           SELECT EXISTS (SELECT FROM export_attempt_events
                          WHERE (job_id, attempt_id, kind) = ($1, $2, 'ReleasedByWorker')) AS "released!""#,
        job,
        attempt
    )
    .fetch_one(connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(released.then(|| Status::Queued.as_str().to_owned()))
}
