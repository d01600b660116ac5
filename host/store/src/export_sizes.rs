//! Stores what is needed to notice an unusually small export, and the exports that were stopped for that reason.
//!
//! Such an export is either skipped, or waits until a person approves it.

use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::export_size::{MemberSizes, Size, SmallExport};
use waybill_rules::ids::{AttemptId, DestinationId, JobId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// Reads the size of the destination's last delivery, not counting resends.
pub async fn last_delivered(pool: &Pool, destination: Uuid) -> Result<Option<Size>, StoreError> {
    let query = sqlx::query!(
        r#"-- store::last_delivered
           SELECT coalesce((SELECT sum(kept.row_count)::bigint FROM jobs_of_set(coalesce(recent.replaces_job_id, recent.id))
                            JOIN kept_files AS kept ON kept.job_id = (job).id), row_count) AS row_count,
                  coalesce(upload.bytes, expected_file_bytes) AS "bytes!"
           FROM (SELECT * FROM export_jobs WHERE destination_id = $1 AND status = 'Completed' AND expected_file_bytes IS NOT NULL
                   AND member_of IS NULL AND resends IS NULL
                 ORDER BY created_at DESC LIMIT 100) AS recent
           JOIN deliveries USING (tenant_id, delivery_key) LEFT JOIN uploads AS upload ON upload.id = upload_id
           ORDER BY delivery_authorized_at DESC LIMIT 1"#,
        destination
    );
    let row = run!(pool, "last_delivered", query.fetch_optional)?;
    Ok(row.map(|row| Size { rows: row.row_count.map(i64::unsigned_abs), bytes: row.bytes.unsigned_abs() }))
}

/// Reads the sizes of a set's members: first those in this job's previous build, then those in the destination's last
/// delivery.
pub async fn of_members(
    pool: &Pool,
    JobId(job): JobId,
    DestinationId(destination): DestinationId,
) -> Result<[MemberSizes; 2], StoreError> {
    let query = sqlx::query!(
        r#"-- store::member_sizes
           SELECT (SELECT sizes FROM member_sizes WHERE job_id = $1) AS "own: Json<MemberSizes>", (
               SELECT coalesce((SELECT sizes FROM member_sizes WHERE job_id IN (recent.id, recent.replaces_job_id) ORDER BY job_id <> recent.id LIMIT 1),
                               -- Release 0.3.0 recorded only the files.
                               (SELECT jsonb_object_agg(member, row_count)
                                FROM (SELECT kept.member, sum(kept.row_count) AS row_count FROM jobs_of_set(coalesce(recent.replaces_job_id, recent.id))
                                      JOIN kept_files AS kept ON kept.job_id = (job).id
                                      WHERE kept.member IS NOT NULL AND kept.row_count IS NOT NULL GROUP BY kept.member) AS sent))
               FROM (SELECT * FROM export_jobs WHERE destination_id = $2 AND status = 'Completed' AND expected_file_bytes IS NOT NULL
                       AND member_of IS NULL AND resends IS NULL
                     ORDER BY created_at DESC LIMIT 100) AS recent
               ORDER BY delivery_authorized_at DESC LIMIT 1) AS "last: Json<MemberSizes>""#,
        job,
        destination
    );
    let row = run!(pool, "member_sizes", query.fetch_one)?;
    Ok([row.own, row.last].map(|sizes| sizes.unwrap_or_default().0))
}

pub async fn note_members(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    sizes: &MemberSizes,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_member_sizes
         INSERT INTO member_sizes (job_id, sizes) SELECT id, $3 FROM export_jobs WHERE id = $1 AND attempt_id = $2 AND status = 'Running'
         ON CONFLICT (job_id) DO UPDATE SET sizes = $3", job, attempt, Json(sizes) as _);
    run!(pool, "note_member_sizes", query.execute).map(drop)
}

/// Records that a job's export is too small to send, and cancels any earlier approval of it. It writes only while the
/// attempt owns the job.
pub async fn hold(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    small: &SmallExport,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::hold_small_export
         INSERT INTO small_exports (job_id, version, size, skip, why)
         SELECT id, version, $3, $4, $5 FROM export_jobs WHERE id = $1 AND attempt_id = $2 AND status = 'Running'
         ON CONFLICT (job_id) DO UPDATE SET version = excluded.version, size = $3, skip = $4, why = $5, approved_by = NULL",
        job, attempt, i64::try_from(small.size).unwrap_or(i64::MAX), small.skip, small.why);
    run!(pool, "hold_small_export", query.execute).map(drop)
}

/// Approves a small export, and wakes its job. Returns why it was waiting, or `None` if it was not.
pub async fn approve(pool: &Pool, job: Uuid, by: &str) -> Result<Option<String>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::approve_small_export
         WITH approved AS (
             UPDATE small_exports AS small SET approved_by = $2 FROM export_jobs AS job
             WHERE job_id = $1 AND job.id = $1 AND job.version = small.version AND status = 'Queued' AND NOT skip AND approved_by IS NULL
             RETURNING priority, why)
         SELECT why FROM approved, add_wakeup($1, priority, clock_timestamp())", job, by);
    run!(pool, "approve_small_export", query.fetch_optional)
}
