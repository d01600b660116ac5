//! Rounds at a destination's folder of answers, and the files that they fetch. Every statement can be repeated.

use std::time::Duration;

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::job::facts::{Entry, Sha256};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::storable;

/// One host's turn at a destination.
#[derive(Debug, Clone, Copy)]
pub struct Round {
    pub destination: Uuid,
    /// A person has asked for it.
    pub was_requested: bool,
    token: Uuid,
}

/// Begins a round that is due. `served` has each destination with the digest of this host's rules for its answers.
pub async fn claim(pool: &Pool, served: &[(Uuid, String)], lease: Duration) -> Result<Option<Round>, StoreError> {
    let (destinations, digests): (Vec<Uuid>, Vec<String>) = served.iter().cloned().unzip();
    let token = Uuid::new_v4();
    let query = sqlx::query!(
        "-- store::claim_answer_folder
         SELECT destination, was_requested FROM claim_answer_folder($1, $2, $3, make_interval(secs => $4))",
        &destinations,
        &digests,
        token,
        lease.as_secs_f64()
    );
    let row = run!(pool, "claim_answer_folder", query.fetch_one)?;
    Ok(row.destination.map(|destination| Round { destination, was_requested: row.was_requested == Some(true), token }))
}

pub async fn renew(pool: &Pool, round: Round, lease: Duration) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::renew_answer_folder
         UPDATE answer_folders SET expires_at = clock_timestamp() + make_interval(secs => $3)
         WHERE destination_id = $1 AND token = $2",
        round.destination,
        round.token,
        lease.as_secs_f64()
    );
    run!(pool, "renew_answer_folder", query.execute).map(drop)
}

/// Ends a round. `problem` says why it could not fetch everything.
pub async fn finish(pool: &Pool, round: Round, problem: Option<&str>) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::finish_answer_folder
         UPDATE answer_folders
         SET token = NULL, expires_at = NULL, problem = $3,
             problem_since = CASE WHEN $3::text IS NOT NULL THEN coalesce(problem_since, clock_timestamp()) END
         WHERE destination_id = $1 AND token = $2",
        round.destination,
        round.token,
        problem.map(storable::text)
    );
    run!(pool, "finish_answer_folder", query.execute).map(drop)
}

/// Makes another round due after this time, for the files that this one has left.
pub async fn go_on_after(pool: &Pool, round: Round, wait: Duration) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::go_on_with_answers
         UPDATE answer_folders SET due_at = clock_timestamp() + make_interval(secs => $2) WHERE destination_id = $1",
        round.destination,
        wait.as_secs_f64()
    );
    run!(pool, "go_on_with_answers", query.execute).map(drop)
}

/// Lets silence count for the periods that had ended when this round began. The round must have stored every answer.
pub async fn note_silence(pool: &Pool, round: Round, digest: &str) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_silence
         SELECT FROM note_silence($1, $2, $3)",
        round.destination,
        round.token,
        digest
    );
    run!(pool, "note_silence", query.execute).map(drop)
}

/// The result of [`note_listing`].
pub struct NewFiles {
    pub listed_at: OffsetDateTime,
    /// The places in the listing, from 0, of the files that have not been fetched. If they are many, those that seem
    /// to be older than the destination's first job come last.
    pub places: Vec<i32>,
}

/// Records that the folder was listed, and finds the new files in it. A file that was too large is new again when a
/// person asks, or when the rules have changed.
pub async fn note_listing(pool: &Pool, round: Round, digest: &str, files: &[Entry]) -> Result<NewFiles, StoreError> {
    let names: Vec<String> = files.iter().map(|file| file.name.clone()).collect();
    let (sizes, times): (Vec<i64>, Vec<i64>) = files.iter().map(|file| (told(file.bytes), told(file.modified))).unzip();
    let query = sqlx::query_scalar!(
        "-- store::skip_old_answers
         SELECT skip_old_answers($1, $2, $3, $4)",
        round.destination,
        &names,
        &sizes,
        &times
    );
    let first_job = run!(pool, "skip_old_answers", query.fetch_one)?;
    let query = sqlx::query_as!(
        NewFiles,
        r#"-- store::note_answer_listing
           UPDATE answer_folders SET listed_at = clock_timestamp() WHERE destination_id = $1
           RETURNING listed_at AS "listed_at!", ARRAY(
               SELECT (place - 1)::integer
               FROM unnest($2::text[], $3::bigint[], $4::bigint[]) WITH ORDINALITY AS file (name, bytes, modified, place)
               WHERE NOT EXISTS (
                   SELECT FROM answers AS known
                   WHERE (known.destination_id, known.name, listed_bytes, listed_modified) = ($1, file.name, file.bytes, file.modified)
                     AND (upload_id IS NOT NULL OR dismissed_at IS NOT NULL OR (NOT $5 AND rules ->> 'digest' = $6)))
               ORDER BY count(*) OVER () > 100 AND file.modified < $7, place) AS "places!""#,
        round.destination,
        &names,
        &sizes,
        &times,
        round.was_requested,
        digest,
        first_job.map(OffsetDateTime::unix_timestamp)
    );
    run!(pool, "note_answer_listing", query.fetch_one)
}

/// The stored content of an answer.
pub struct StoredContent {
    pub upload: Uuid,
    pub bytes: u64,
    pub sha256: Sha256,
}

/// Records a file, unless another round has done so. It has no content if it is too large to be fetched.
///
/// A refusal that a restore has lost keeps its time. An older file is dated before it, because an acceptance would otherwise
/// seem to contradict that refusal.
pub async fn add_answer(
    pool: &Pool,
    round: Round,
    file: &Entry,
    listed_at: OffsetDateTime,
    content: Option<&StoredContent>,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::add_answer
         INSERT INTO answers AS known (id, tenant_id, destination_id, name, listed_bytes, listed_modified, listed_at, upload_id, bytes, sha256)
         SELECT gen_random_uuid(), tenant_id, id, $2, $3, $4,
                least($5, (SELECT min(listed_at) - interval '1 microsecond' FROM answers AS lost
                           WHERE destination_id = $1 AND needs_person AND outcome = 'unreadable' AND lost.rules IS NULL
                             AND added_by IS NULL AND $4::bigint BETWEEN 0 AND listed_modified - 1)),
                $6, $7, $8
         FROM destinations WHERE id = $1
         ON CONFLICT (destination_id, name, listed_bytes, listed_modified) DO UPDATE
         SET upload_id = excluded.upload_id, bytes = excluded.bytes, sha256 = excluded.sha256 WHERE known.upload_id IS NULL",
        round.destination,
        file.name,
        told(file.bytes),
        told(file.modified),
        listed_at,
        content.map(|content| content.upload),
        content.map(|content| content.bytes.cast_signed()),
        content.map(|content| content.sha256.0.as_slice())
    );
    run!(pool, "add_answer", query.execute).map(drop)
}

/// Makes a look due for each job whose standing has changed.
pub async fn request_looks(pool: &Pool) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::request_checks_after_answer
         SELECT FROM request_checks_after_answer()"
    );
    run!(pool, "request_checks_after_answer", query.execute).map(drop)
}

/// A size or a time as it is stored, where -1 means that the server tells none.
fn told(value: Option<u64>) -> i64 {
    value.and_then(|value| i64::try_from(value).ok()).unwrap_or(-1)
}
