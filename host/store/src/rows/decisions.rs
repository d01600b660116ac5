//! What a person decides about a record of rows, and what a dry run reads in advance.

use time::OffsetDateTime;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// The value that `:delivered_until` would get now. `scope` is that of an [`AskedQuery`](super::AskedQuery).
pub async fn next_start(pool: &Pool, record: i32, scope: &str) -> Result<OffsetDateTime, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::next_start_of_rows
           SELECT delivered_until(id, sha256(secret || convert_to($2, 'UTF8'))) AS "start!" FROM row_records WHERE id = $1"#,
        record,
        scope
    );
    run!(pool, "next_start_of_rows", query.fetch_one)
}

/// True if a file with rows of this record was not settled at the last review.
pub async fn has_unsettled_files(pool: &Pool, record: i32) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::has_unsettled_row_files
           SELECT EXISTS (SELECT FROM row_batches WHERE record_id = $1 AND is_open AND kind = 'file') AS "has!""#,
        record
    );
    run!(pool, "has_unsettled_row_files", query.fetch_one)
}

/// How some rows stand. The others have been sent.
#[derive(Debug, Clone, Copy, Default)]
pub struct Standing {
    pub new: i64,
    pub changed: i64,
    /// In files that are not settled.
    pub open: i64,
}

pub async fn standing(pool: &Pool, record: i32, keys: &[Uuid], digests: &[i64]) -> Result<Standing, StoreError> {
    let query = sqlx::query_as!(
        Standing,
        r#"-- store::standing_of_rows
           SELECT count(*) FILTER (WHERE one = 'new') AS "new!", count(*) FILTER (WHERE one = 'changed') AS "changed!",
                  count(*) FILTER (WHERE one = 'open') AS "open!"
           FROM unnest(judge_rows($1, $2, $3)) AS one"#,
        record,
        keys,
        digests
    );
    run!(pool, "standing_of_rows", query.fetch_one)
}

/// The digests of the rows of a record that are in a job's file, and that were neither returned nor released.
pub async fn keys_in_file(pool: &Pool, record: i32, job: Uuid) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::row_keys_in_file
           SELECT entry.key AS "key!"
           FROM export_jobs AS job, rows_carried_by(job) AS carried, row_batches AS batch, row_entries AS entry
           WHERE job.id = $2 AND batch.id = carried.batch_id AND batch.record_id = $1 AND entry.batch_id = batch.id
             AND entry.position <@ carried.positions AND entry.position <@ batch.held AND entry.released_by IS NULL"#,
        record,
        job
    );
    run!(pool, "row_keys_in_file", query.fetch_all)
}

/// Lets rows leave again. It can be repeated.
pub async fn release(pool: &Pool, record: i32, keys: &[Uuid], by: &str, reason: &str) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::release_rows
         SELECT FROM release_rows($1, $2, $3, $4)",
        record,
        keys,
        by,
        reason
    );
    run!(pool, "release_rows", query.execute).map(drop)
}

/// Records a person's word that the destination's records lack no row that has left. False during a hold.
pub async fn confirm(pool: &Pool, destination: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::confirm_rows
           SELECT confirm_rows($1) AS "confirmed!""#,
        destination
    );
    run!(pool, "confirm_rows", query.fetch_one)
}
