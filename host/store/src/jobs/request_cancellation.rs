//! Cancels a job. One short transaction locks the job's row, acts on the status that it finds, and records both the
//! status and the action.
//!
//! The lock guarantees that the recorded outcome is true. The conditions in the updates are only a second line of
//! defense. Add nothing slow between taking the lock and the commit, because a claim of the job waits for that long.

use std::time::Duration;

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::ids::TenantId;
use waybill_rules::job::status::{CancellationOutcome, Status};

use crate::database::boundary::{AskTheRow, Boundary};
use crate::database::connection::Connection;
use crate::database::error::{StoreError, sqlstate};
use crate::database::pools::Pool;
use crate::database::write::Write;
use crate::history::events_of::{CancellationRow, RecordedCancellation};

const ACT: &str = "request_cancellation";

/// What an operator asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CancellationRequest {
    pub tenant: Uuid,
    pub job: Uuid,
    /// The client makes a new id for each cancellation, and repeats it when it tries again after `Busy`.
    pub id: Uuid,
    pub requested_by: String,
    pub reason: Option<String>,
    /// Longest wait for the row's lock.
    pub lock_timeout: Duration,
}

/// The answer to a cancellation.
#[must_use = "only the recorded outcome tells whether anything was canceled"]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cancellation {
    /// The cancellation was recorded now, or by an earlier submission with this id.
    Recorded(RecordedCancellation),
    /// The request's id was used for another job or by another operator. Nothing was recorded.
    RequestIdReused,
    /// There is no such job in this tenant. Nothing was recorded.
    NotFound,
    /// The job appears unsent, but the database may have lost its delivery in a restore, so no outcome can be promised.
    /// Nothing was recorded. A person must first confirm what was lost.
    HistoryUnknown,
    /// The outcome could not be determined in time, and nothing is known to have been recorded. Try again with the same
    /// id.
    Busy,
}

/// Cancels a queued job, asks a running one to stop, or records why neither is possible.
pub async fn request_cancellation(pool: &Pool, request: CancellationRequest) -> Result<Cancellation, StoreError> {
    let asked = request.clone();
    let (tenant, id) = (request.tenant, request.id);
    let boundary = Boundary {
        act: ACT,
        job: request.job,
        tenant: Some(tenant),
        ask: AskTheRow::AfterALostAnswer,
        landed: Box::new(move |connection, _| {
            Box::pin(async move {
                let row =
                    recorded(connection, TenantId(tenant), id).await.map_err(|error| StoreError::sort(ACT, error))?;
                Ok(row.map(Decided::Row))
            })
        }),
    };
    let answer = boundary
        .run(pool, async move |mut connection| {
            connection.begin().await?;
            let decided = decide(&mut connection, &request).await?;
            match decided {
                Decided::Row(_) => connection.commit().await?,
                Decided::Nothing | Decided::HistoryUnknown | Decided::Impossible => connection.rollback().await?,
            }
            Ok(Some(decided))
        })
        .await;
    match answer {
        Ok(Write::Written(Decided::Row(row))) => bound(row, &asked),
        Ok(Write::Written(Decided::Nothing) | Write::Absent) => Ok(Cancellation::NotFound),
        Ok(Write::Written(Decided::HistoryUnknown)) => Ok(Cancellation::HistoryUnknown),
        // The reply was lost and the request is not stored, at least not yet. Or the row changed although it was
        // locked.
        Ok(Write::Written(Decided::Impossible) | Write::Refused(_)) => Ok(Cancellation::Busy),
        Err(error) => match (error.code(), error.constraint()) {
            (Some(sqlstate::LOCK_NOT_AVAILABLE), _) => Ok(Cancellation::Busy),
            // Another request recorded this id meanwhile, under the lock of another job.
            (Some(sqlstate::UNIQUE_VIOLATION), Some("pk_cancellation_requests")) => {
                let mut connection = pool.acquire(ACT).await?;
                let row = recorded(&mut connection, TenantId(tenant), id)
                    .await
                    .map_err(|error| StoreError::sort(ACT, error))?;
                row.map_or(Ok(Cancellation::Busy), |row| bound(row, &asked))
            }
            _ => Err(error),
        },
    }
}

/// The result of the transaction.
enum Decided {
    /// The stored request, from this submission or an earlier one.
    Row(CancellationRow),
    /// No such job in this tenant.
    Nothing,
    /// The job is queued or running, but a restore may have lost what happened to it since.
    HistoryUnknown,
    /// The row changed although it was locked. Nothing is recorded, since no outcome would be true.
    Impossible,
}

/// Returns the stored request, provided that it is for the same job and operator. Otherwise its id has been reused.
fn bound(row: CancellationRow, asked: &CancellationRequest) -> Result<Cancellation, StoreError> {
    if row.job_id != asked.job || row.requested_by != asked.requested_by {
        return Ok(Cancellation::RequestIdReused);
    }
    Ok(Cancellation::Recorded(row.into_recorded(ACT)?))
}

async fn recorded(
    connection: &mut Connection,
    TenantId(tenant): TenantId,
    id: Uuid,
) -> Result<Option<CancellationRow>, sqlx::Error> {
    sqlx::query_as!(
        CancellationRow,
        "-- store::request_cancellation, an earlier submission
         SELECT id, job_id, requested_by, reason, outcome, found_status, found_attempt_id, found_attempt_count,
                found_delivery_authorized_at, recorded_at
         FROM cancellation_requests WHERE tenant_id = $1 AND id = $2",
        tenant,
        id
    )
    .fetch_optional(connection)
    .await
}

struct Locked {
    status: String,
    attempt_id: Option<Uuid>,
    attempt_count: i32,
    stop_request_id: Option<Uuid>,
    delivery_authorized_at: Option<OffsetDateTime>,
    history_known: bool,
}

async fn decide(connection: &mut Connection, request: &CancellationRequest) -> Result<Decided, sqlx::Error> {
    sqlx::query!(
        "-- store::request_cancellation, the longest wait for a lock
         SELECT set_config('lock_timeout', $1, true)",
        request.lock_timeout.as_millis().max(1).to_string()
    )
    .fetch_one(&mut *connection)
    .await?;
    // FOR NO KEY UPDATE is the lock that every update of the row takes. FOR UPDATE would also block attempts from
    // appending events, because their foreign key takes a key-share lock on the row.
    let found = sqlx::query_as!(
        Locked,
        r#"-- store::request_cancellation
           SELECT status, attempt_id, attempt_count, stop_request_id, delivery_authorized_at,
                  history_is_known(id, known_system, known_timeline, false) AS "history_known!"
           FROM export_jobs WHERE id = $1 AND tenant_id = $2 FOR NO KEY UPDATE"#,
        request.job,
        request.tenant
    )
    .fetch_optional(&mut *connection)
    .await?;
    let Some(found) = found else { return Ok(Decided::Nothing) };
    if let Some(row) = recorded(connection, TenantId(request.tenant), request.id).await? {
        return Ok(Decided::Row(row));
    }
    let status = found.status.parse::<Status>().map_err(|error| sqlx::Error::Decode(error.into()))?;
    let mut outcome = outcome(status, found.stop_request_id.is_some());
    if matches!(status, Status::Queued | Status::Running | Status::Failed) {
        match cancel_members(connection, request).await?.as_str() {
            "TooLate" if status != Status::Failed => outcome = CancellationOutcome::TooLate,
            "HistoryUnknown" => return Ok(Decided::HistoryUnknown),
            _ => {}
        }
    }
    // Both outcomes promise that nothing was sent, which may be false if the database has lost commits.
    if matches!(outcome, CancellationOutcome::CanceledWhileQueued | CancellationOutcome::StopRequested)
        && !found.history_known
    {
        return Ok(Decided::HistoryUnknown);
    }
    let changed = match outcome {
        CancellationOutcome::CanceledWhileQueued => cancel(connection, request).await?,
        CancellationOutcome::StopRequested => ask_to_stop(connection, request).await?,
        CancellationOutcome::StopAlreadyRequested
        | CancellationOutcome::AlreadyCanceled
        | CancellationOutcome::AlreadyEnded
        | CancellationOutcome::TooLate => 1,
    };
    if changed != 1 {
        tracing::error!(job = %request.job, %outcome, "the row changed under its lock; nothing is recorded");
        return Ok(Decided::Impossible);
    }
    let row = sqlx::query_as!(
        CancellationRow,
        "-- store::request_cancellation, the record
         INSERT INTO cancellation_requests (tenant_id, id, job_id, requested_by, reason, outcome, found_status,
                                            found_attempt_id, found_attempt_count, found_delivery_authorized_at)
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)
         RETURNING id, job_id, requested_by, reason, outcome, found_status, found_attempt_id, found_attempt_count,
                   found_delivery_authorized_at, recorded_at",
        request.tenant,
        request.id,
        request.job,
        request.requested_by,
        request.reason,
        outcome.as_str(),
        status.as_str(),
        found.attempt_id,
        found.attempt_count,
        found.delivery_authorized_at
    )
    .fetch_one(connection)
    .await?;
    Ok(Decided::Row(row))
}

/// Returns the outcome of a cancellation for the status that was found under the lock.
const fn outcome(found: Status, stop_requested: bool) -> CancellationOutcome {
    match found {
        Status::Queued => CancellationOutcome::CanceledWhileQueued,
        Status::Running if stop_requested => CancellationOutcome::StopAlreadyRequested,
        Status::Running => CancellationOutcome::StopRequested,
        Status::Canceled => CancellationOutcome::AlreadyCanceled,
        Status::Rejected | Status::Stopped | Status::Failed => CancellationOutcome::AlreadyEnded,
        Status::Delivering | Status::Completed | Status::OutcomeUnknown => CancellationOutcome::TooLate,
    }
}

/// Cancels the members of the job's set, unless one of them may have reached the partner, or the unsent pieces of its
/// run. This is a separate statement, so that it sees members that were created while we waited for the job's lock.
async fn cancel_members(connection: &mut Connection, request: &CancellationRequest) -> Result<String, sqlx::Error> {
    sqlx::query_scalar!(
        r#"-- store::request_cancellation, the members of a set
           SELECT cancel_members($1, $2, $3) AS "outcome!""#,
        request.job,
        request.requested_by,
        request.reason
    )
    .fetch_one(connection)
    .await
}

async fn cancel(connection: &mut Connection, request: &CancellationRequest) -> Result<u64, sqlx::Error> {
    let written = sqlx::query!(
        "-- store::request_cancellation, while queued
         UPDATE export_jobs SET status = 'Canceled', cancellation_request_id = $3
         WHERE id = $1 AND tenant_id = $2 AND status = 'Queued'",
        request.job,
        request.tenant,
        request.id
    )
    .execute(connection)
    .await?;
    Ok(written.rows_affected())
}

async fn ask_to_stop(connection: &mut Connection, request: &CancellationRequest) -> Result<u64, sqlx::Error> {
    let written = sqlx::query!(
        "-- store::request_cancellation, while running
         UPDATE export_jobs SET stop_request_id = $3
         WHERE id = $1 AND tenant_id = $2 AND status = 'Running' AND stop_request_id IS NULL",
        request.job,
        request.tenant,
        request.id
    )
    .execute(connection)
    .await?;
    Ok(written.rows_affected())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_status_has_one_outcome() {
        let told: Vec<_> = Status::ALL.iter().map(|status| outcome(*status, false).as_str()).collect();
        assert_eq!(
            told,
            [
                "CanceledWhileQueued",
                "StopRequested",
                "TooLate",
                "AlreadyCanceled",
                "AlreadyEnded",
                "AlreadyEnded",
                "AlreadyEnded",
                "TooLate",
                "TooLate"
            ]
        );
        assert_eq!(outcome(Status::Running, true), CancellationOutcome::StopAlreadyRequested);
    }
}
