//! Creates a replacement: a new job with the original's delivery key, by which a named person retries a delivery.
//!
//! The statement locks the original, so it waits for a concurrent correction to Completed and then sees it. The tenant,
//! key and destination are copied from the original. The schema refuses a replacement with another key or tenant, a
//! replacement of a replacement, and a second replacement while one is active or has delivered.
//!
//! Nothing checks whether a duplicate would harm the partner. That is the person's judgment, which the reason records.

use uuid::Uuid;
use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::job::status::{FailureReason, Status};

use crate::database::boundary::{AskTheRow, Boundary, landed_if};
use crate::database::error::{StoreError, sqlstate, stored};
use crate::database::pools::Pool;
use crate::database::write::Write;

const ACT: &str = "create_replacement";

/// A replacement that a person asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewReplacement {
    pub id: Uuid,
    pub tenant: Uuid,
    /// The original. For a replacement's id nothing is created.
    pub original: Uuid,
    /// The person.
    pub created_by: String,
    /// Why, in their words.
    pub reason: String,
    /// Where the partner's agreement to an overwrite is recorded. Without it nothing is overwritten.
    pub overwrite_agreement_ref: Option<String>,
    /// The person's confirmation that the earlier attempts which are still open can no longer upload. Required if one
    /// is open.
    pub cannot_upload: Option<String>,
}

/// Why no replacement was created.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplacementRefused {
    #[error("there is no such job")]
    NotFound,
    #[error("a replacement needs a reason")]
    ReasonMissing,
    #[error("the job is itself a replacement of {original}; replace that job instead")]
    IsReplacement { original: Uuid },
    #[error(
        "the original is {status}{}; only a job that is OutcomeUnknown, or Failed with BuildFailed, \
         AttemptsExhausted or NotDelivered, can be retried",
        .failure_reason.map_or_default(|reason| format!(" ({reason})"))
    )]
    NotReplaceable { status: Status, failure_reason: Option<FailureReason> },
    #[error(
        "this delivery already has a retry that is still active, has delivered the file or may have, or found the \
         original's file on the server; \
         settle that one first"
    )]
    SlotTaken,
    /// These earlier attempts may still deliver the file.
    #[error("an earlier upload may still be running; confirm that it has stopped")]
    EarlierAttemptsOpen(Vec<OpenAttempt>),
    #[error("the original changed in the meantime, and nothing was created; try again")]
    Moved,
}

/// An earlier attempt of a key that may still bring its file to the partner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenAttempt {
    pub job: Uuid,
    /// `None` on a job that is queued.
    pub attempt: Option<Uuid>,
    pub status: Status,
    /// True if it passed the publish fence; false if it has not ended, or if the database may have lost its fence.
    pub publish_intended: bool,
}

/// Creates a replacement with its first wake-up. It sends the kept file, if there is one, unless it `builds_anew`.
/// Unless it returns `Ok`, nothing was written.
pub async fn create_replacement(
    pool: &Pool,
    new: NewReplacement,
    builds_anew: bool,
) -> Result<Result<(), ReplacementRefused>, StoreError> {
    let reason = new.reason.trim().to_owned();
    if reason.is_empty() {
        return Ok(Err(ReplacementRefused::ReasonMissing));
    }
    let cannot_upload = new.cannot_upload.map(|words| words.trim().to_owned()).filter(|words| !words.is_empty());
    let NewReplacement { id, tenant, original, created_by, overwrite_agreement_ref, .. } = new;
    let boundary = Boundary {
        act: ACT,
        job: id,
        tenant: Some(tenant),
        ask: AskTheRow::OnlyForSuccess,
        landed: landed_if(|found| found.original.map(|_| ())),
    };
    let has_confirmation = cannot_upload.is_some();
    let answer = boundary
        .run(pool, async move |mut connection| {
            let row = sqlx::query_file!(
                "src/replacements/create_replacement.sql",
                id,
                tenant,
                original,
                created_by,
                reason,
                overwrite_agreement_ref,
                cannot_upload,
                builds_anew
            )
            .fetch_optional(&mut *connection)
            .await?;
            Ok(row.map(|_| ()))
        })
        .await;
    match answer {
        Ok(Write::Written(())) => Ok(Ok(())),
        // After a refusal the new job does not exist, so the reason has to be read from the original.
        Ok(Write::Refused(_) | Write::Absent) => {
            Ok(Err(refusal(pool, TenantId(tenant), JobId(original), has_confirmation).await?))
        }
        Err(error) if error.code() == Some(sqlstate::UNIQUE_VIOLATION) => match error.constraint() {
            Some("uq_export_jobs_one_replacement" | "uq_export_jobs_none_after_found") => {
                Ok(Err(ReplacementRefused::SlotTaken))
            }
            _ => Err(error),
        },
        Err(error) => Err(error),
    }
}

/// Returns the earlier attempts of a delivery that may still deliver its file. Before a retry, a person must confirm
/// that they have stopped.
pub async fn open_attempts(
    pool: &Pool,
    TenantId(tenant): TenantId,
    JobId(original): JobId,
) -> Result<Vec<OpenAttempt>, StoreError> {
    let mut connection = pool.acquire(ACT).await?;
    let rows = sqlx::query!(
        r#"-- store::open_attempts
           SELECT earlier.job_id AS "job!",
                  earlier.attempt_id AS attempt,
                  earlier.status AS "status!",
                  earlier.publish_intended_at IS NOT NULL AS "publish_intended!"
           FROM deliveries AS delivery, open_attempts(delivery.tenant_id, delivery.delivery_key) AS earlier
           WHERE delivery.tenant_id = $1 AND delivery.original_job_id = $2
           ORDER BY earlier.job_id"#,
        tenant,
        original
    )
    .fetch_all(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    rows.into_iter()
        .map(|row| {
            Ok(OpenAttempt {
                job: row.job,
                attempt: row.attempt,
                status: stored(ACT, &row.status)?,
                publish_intended: row.publish_intended,
            })
        })
        .collect()
}

async fn refusal(
    pool: &Pool,
    TenantId(tenant): TenantId,
    JobId(job): JobId,
    has_confirmation: bool,
) -> Result<ReplacementRefused, StoreError> {
    let mut connection = pool.acquire(ACT).await?;
    let row = sqlx::query!(
        r#"-- store::create_replacement, after a refusal
           SELECT job.status,
                  job.failure_reason,
                  job.replaces_job_id,
                  can_be_rebuilt(job) OR EXISTS (SELECT FROM blocking_file(job) WHERE adopted_by IS NOT NULL)
                      OR (job.failure_reason = 'FinalNameOccupied' AND set_of(job) IS NOT NULL) IS TRUE AS "is_exception!",
                  EXISTS (SELECT FROM export_jobs AS replacement
                          WHERE replacement.replaces_job_id = job.id
                            AND (replacement.status NOT IN ('Canceled', 'Rejected', 'Stopped', 'Failed')
                                 OR replacement.failure_reason = 'OriginalDelivered')) AS "slot_taken!"
           FROM export_jobs AS job
           WHERE job.tenant_id = $1 AND job.id = $2"#,
        tenant,
        job
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    drop(connection);
    let Some(row) = row else { return Ok(ReplacementRefused::NotFound) };
    if let Some(original) = row.replaces_job_id {
        return Ok(ReplacementRefused::IsReplacement { original });
    }
    let status: Status = stored(ACT, &row.status)?;
    let failure_reason = row.failure_reason.as_deref().map(|code| stored(ACT, code)).transpose()?;
    if !status.is_replaceable(failure_reason) && !row.is_exception {
        return Ok(ReplacementRefused::NotReplaceable { status, failure_reason });
    }
    if row.slot_taken {
        return Ok(ReplacementRefused::SlotTaken);
    }
    let open = open_attempts(pool, TenantId(tenant), JobId(job)).await?;
    if !has_confirmation && !open.is_empty() {
        return Ok(ReplacementRefused::EarlierAttemptsOpen(open));
    }
    Ok(ReplacementRefused::Moved)
}
