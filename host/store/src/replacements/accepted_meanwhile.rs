//! Detects that the partner has accepted an earlier file of a delivery while its replacement was uploading.
//!
//! Usually such an acceptance makes the earlier job Completed, and the publish fence then refuses the replacement. This
//! covers the cases in which no job becomes Completed: a person had already settled that job, or the acceptance matches
//! several jobs.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// True if, since this job was authorized, an acceptance was recorded for another job of the delivery that may have
/// arrived. An answer that a reader has parsed counts even before a check of the partner's server has recorded it as
/// evidence.
pub async fn accepted_meanwhile(pool: &Pool, job: Uuid) -> Result<bool, StoreError> {
    const ACT: &str = "accepted_meanwhile";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_scalar!(
        r#"-- store::accepted_meanwhile
           SELECT EXISTS (
               SELECT FROM export_jobs AS own
               JOIN export_jobs AS other USING (tenant_id, delivery_key)
               JOIN export_attempt_events AS event ON event.job_id = other.id
               WHERE own.id = $1 AND other.id <> own.id AND may_have_arrived(other)
                 AND event.recorded_at > own.delivery_authorized_at
                 -- What speaks against a delivery stands first.
                 AND event.detail #>> '{acknowledgments,0,says}' IN ('accepted', 'partly_accepted', 'received')
                 AND coalesce(event.detail #>> '{acknowledgments,0,sha256}' = encode(other.expected_file_sha256, 'hex'), true)
           ) OR EXISTS (
               SELECT FROM export_jobs AS own
               JOIN export_jobs AS other USING (tenant_id, delivery_key)
               JOIN job_answers AS standing ON standing.job_id = other.id
               WHERE own.id = $1 AND other.id <> own.id AND may_have_arrived(other)
                 AND (standing.result IN ('accepted', 'partly_accepted')
                      OR (standing.result = 'received' AND standing.raised_at > own.delivery_authorized_at))
           ) AS "accepted!""#,
        job
    ).fetch_one(&mut *connection).await.map_err(|error| StoreError::sort(ACT, error))
}
