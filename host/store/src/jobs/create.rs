//! Creates a job, its delivery key and its first wake-up, in one statement.

use time::OffsetDateTime;
use uuid::Uuid;

use crate::database::boundary::{AskTheRow, Boundary, landed_if};
use crate::database::connection::Connection;
use crate::database::error::{StoreError, sqlstate};
use crate::database::pools::Pool;
use crate::database::write::Write;

/// A new original job. Replacements are created by `create_replacement`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewJob {
    pub id: Uuid,
    pub tenant: Uuid,
    pub destination: Uuid,
    pub scope: serde_json::Value,
    /// Not claimed before this time of the database's clock, and woken at it.
    pub not_before: Option<OffsetDateTime>,
    /// Higher is woken earlier.
    pub priority: i16,
    /// Chosen by the caller. It never changes, and the file's final name is built from it.
    pub delivery_key: String,
    pub created_by: String,
}

/// The result of creating a job.
#[must_use = "a refused creation made no job"]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Creation {
    /// The job, its delivery key and its wake-up were written.
    Created,
    /// The tenant has a delivery of this key already. Nothing was written.
    KeyTaken,
    /// The tenant has no such destination. Nothing was written.
    NoSuchDestination,
}

/// Where a request came from, and the settings that apply to all jobs of the delivery.
#[derive(Debug, Clone, Default)]
pub struct CreationDetails {
    pub origin: Option<String>,
    pub request_id: Option<String>,
    pub trace_parent: Option<String>,
    /// Kept with the idempotency key, so that a repeated request is recognized after the destination was renamed.
    pub destination_as_typed: Option<String>,
    pub upload: Option<waybill_rules::policy::Upload>,
    pub deadline: Option<OffsetDateTime>,
    pub not_after: Option<OffsetDateTime>,
}

/// An idempotency key that commits with the job.
pub(crate) struct RequestKey {
    pub key: String,
    pub fingerprint: [u8; 32],
    pub lock_timeout: std::time::Duration,
}

/// Creates a job. After a lost reply it returns `Created` only if the job's row exists. A caller that repeats the call
/// itself gets `KeyTaken`, and no second job is made.
pub async fn create(pool: &Pool, job: NewJob, from: CreationDetails) -> Result<Creation, StoreError> {
    write(pool, job, from, None).await
}

pub(crate) async fn write(
    pool: &Pool,
    job: NewJob,
    from: CreationDetails,
    key: Option<RequestKey>,
) -> Result<Creation, StoreError> {
    let boundary = Boundary {
        act: "create",
        job: job.id,
        tenant: Some(job.tenant),
        ask: AskTheRow::AfterALostAnswer,
        landed: landed_if(|_| Some(())),
    };
    let answer = boundary
        .run(pool, async move |mut connection| insert(&mut connection, &job, &from, key.as_ref()).await.map(Some))
        .await;
    match answer {
        Ok(Write::Written(())) => Ok(Creation::Created),
        // The statement either inserts or fails, so the row can be missing only after a lost reply. The insert may then
        // still commit.
        Ok(Write::Refused(_) | Write::Absent) => {
            Err(StoreError::MaybeCommitted { act: "create", source: "the row is not there (yet)".into() })
        }
        Err(error) => refusal(error),
    }
}

/// Runs the statement, which writes everything or fails.
async fn insert(
    connection: &mut Connection,
    job: &NewJob,
    from: &CreationDetails,
    key: Option<&RequestKey>,
) -> Result<(), sqlx::Error> {
    sqlx::query_file!(
        "src/jobs/create.sql",
        job.id,
        job.tenant,
        job.destination,
        job.scope,
        job.not_before,
        job.priority,
        job.delivery_key,
        job.created_by,
        key.map(|key| key.key.as_str()),
        key.map(|key| key.fingerprint.as_slice()),
        key.map_or(0, |key| key.lock_timeout.as_millis().max(1)).to_string(),
        from.origin,
        from.request_id,
        from.trace_parent,
        from.upload.as_ref().map(|upload| upload.id),
        from.deadline,
        from.not_after,
        from.destination_as_typed
    )
    .fetch_one(connection)
    .await
    .map(drop)
}

/// Converts a constraint violation that the request has caused into a result. Other errors are passed on.
fn refusal(error: StoreError) -> Result<Creation, StoreError> {
    match (error.code(), error.constraint()) {
        (Some(sqlstate::UNIQUE_VIOLATION), Some("pk_deliveries" | "uq_export_jobs_original_key")) => {
            Ok(Creation::KeyTaken)
        }
        (Some(sqlstate::FOREIGN_KEY_VIOLATION), Some("fk_export_jobs_destination")) => Ok(Creation::NoSuchDestination),
        _ => Err(error),
    }
}
