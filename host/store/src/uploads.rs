//! Stores the content of finished files that came with a job, and of kept files.
//!
//! Each has a row in `uploads`. Its content is split into chunks, which are either in the database or in a bucket.
//!
//! For content in the database, only [`complete`] waits until its commit is on disk, which makes all earlier commits
//! durable too. It also counts the chunks, because a crash of the database may have lost some whose commit was already
//! confirmed.

use std::time::Duration;

use uuid::Uuid;
use waybill_rules::job::names::fold_name;
use waybill_rules::policy::Upload;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// A chunk as the database has it.
pub struct StoredChunk {
    pub content: Vec<u8>,
    pub is_compressed: bool,
}

pub async fn begin(pool: &Pool, id: Uuid, in_bucket: bool) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::begin_upload
         INSERT INTO uploads (id, in_bucket, review_at)
         SELECT $1, $2, clock_timestamp() + interval '1 hour' FROM set_config('synchronous_commit', 'off', true)",
        id,
        in_bucket
    );
    run!(pool, "begin_upload", query.execute).map(drop)
}

/// Stores a chunk in the database. False if the upload was given up meanwhile.
pub async fn add_chunk(pool: &Pool, id: Uuid, number: i32, chunk: &StoredChunk) -> Result<bool, StoreError> {
    // The upload's row is updated after the chunk is written, so that two chunks can be written at the same time.
    let query = sqlx::query_scalar!(
        "-- store::add_chunk
         WITH alive AS (SELECT id FROM uploads WHERE id = $1 AND removed_at IS NULL FOR KEY SHARE),
         kept AS (INSERT INTO upload_chunks (upload_id, number, content, is_compressed)
                  SELECT id, $2, $3, $4 FROM alive, set_config('synchronous_commit', 'off', true) RETURNING upload_id)
         UPDATE uploads SET chunks = greatest(chunks, $2 + 1), review_at = clock_timestamp() + interval '1 hour'
         WHERE id = (SELECT upload_id FROM kept) RETURNING id",
        id,
        number,
        chunk.content,
        chunk.is_compressed
    );
    Ok(run!(pool, "add_chunk", query.fetch_optional)?.is_some())
}

/// Records durably that a chunk is about to be written to the bucket, so that the cleanup finds it even after a crash.
/// False if the upload was given up meanwhile.
pub async fn announce_chunk(pool: &Pool, id: Uuid, number: i32) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::announce_chunk
         UPDATE uploads SET chunks = greatest(chunks, $2 + 1), review_at = clock_timestamp() + interval '1 hour'
         WHERE id = $1 AND removed_at IS NULL RETURNING id",
        id,
        number
    );
    Ok(run!(pool, "announce_chunk", query.fetch_optional)?.is_some())
}

/// Makes the file durable, together with its last chunk unless that is in the bucket. False if the upload was given up
/// meanwhile, or an earlier chunk is missing.
pub async fn complete(pool: &Pool, upload: &Upload, last_chunk: Option<&StoredChunk>) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::complete_upload
         WITH whole AS (
             UPDATE uploads SET chunks = $2, bytes = $3, sha256 = $4, review_at = clock_timestamp() + interval '1 hour'
             WHERE id = $1 AND removed_at IS NULL
               AND (in_bucket OR (SELECT count(*) FROM upload_chunks WHERE upload_id = $1) = $2::integer - 1)
             RETURNING id),
         kept AS (INSERT INTO upload_chunks (upload_id, number, content, is_compressed)
                  SELECT id, $2 - 1, $5, $6 FROM whole WHERE $5::bytea IS NOT NULL)
         SELECT id FROM whole",
        upload.id,
        upload.chunks,
        upload.bytes.cast_signed(),
        &upload.sha256.0,
        last_chunk.map(|chunk| chunk.content.as_slice()),
        last_chunk.map(|chunk| chunk.is_compressed)
    );
    Ok(run!(pool, "complete_upload", query.fetch_optional)?.is_some())
}

/// Records the name that an uploaded file had at its sender.
pub async fn name(pool: &Pool, id: Uuid, name: &str) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::name_upload
         UPDATE uploads SET name = $2, folded_name = $3, named_at = clock_timestamp() WHERE id = $1",
        id,
        name,
        fold_name(name)
    );
    run!(pool, "name_upload", query.execute).map(drop)
}

/// Records that the request or attempt that stored these uploads is done with them. From now on, they are kept only if
/// a job needs them.
pub async fn hand_over(pool: &Pool, ids: &[Uuid]) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::hand_over_upload
         UPDATE uploads SET review_at = clock_timestamp() WHERE id = ANY ($1)",
        ids
    );
    run!(pool, "hand_over_upload", query.execute).map(drop)
}

pub async fn chunk(pool: &Pool, id: Uuid, number: i32) -> Result<Option<StoredChunk>, StoreError> {
    let query = sqlx::query_as!(
        StoredChunk,
        "-- store::read_chunk
         SELECT content, is_compressed FROM upload_chunks WHERE upload_id = $1 AND number = $2",
        id,
        number
    );
    run!(pool, "read_chunk", query.fetch_optional)
}

pub struct RetiredUpload {
    pub id: Uuid,
    pub chunks_in_bucket: i32,
}

/// Marks the uploads that nothing can need any more, and returns them so that the caller can remove their content.
pub async fn retire(pool: &Pool, keep: Duration, with_bucket: bool) -> Result<Vec<RetiredUpload>, StoreError> {
    let query = sqlx::query_as!(
        RetiredUpload,
        r#"-- store::retire_uploads
           SELECT id AS "id!", chunks * in_bucket::integer AS "chunks_in_bucket!" FROM retire_uploads(make_interval(secs => $1), $2)"#,
        keep.as_secs_f64(),
        with_bucket
    );
    run!(pool, "retire_uploads", query.fetch_all)
}

/// Removes the content of a retired upload from the database.
pub async fn erase(pool: &Pool, id: Uuid) -> Result<(), StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::erase_upload
         SELECT erase_upload($1)",
        id
    );
    run!(pool, "erase_upload", query.fetch_one).map(drop)
}
