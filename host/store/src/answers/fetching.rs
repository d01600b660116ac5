//! Records the polling of a destination for answers, and the files that it fetches. One poll is called a round. Every
//! statement is safe to repeat.

use std::time::Duration;

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::job::facts::Entry;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::storable;

/// One poll of a destination, for which this host has the lease.
#[derive(Debug, Clone, Copy)]
pub struct Round {
    pub destination: Uuid,
    /// A person has asked for it.
    pub was_requested: bool,
    /// It only reads the files that another destination has stored for this one.
    pub only_reads: bool,
    pub(super) token: Uuid,
}

/// Claims a round that is due, if there is one. `served` lists this host's destinations, each with the digest of its
/// rules for answers.
pub async fn claim(pool: &Pool, served: &[(Uuid, String)], lease: Duration) -> Result<Option<Round>, StoreError> {
    let (destinations, digests): (Vec<Uuid>, Vec<String>) = served.iter().cloned().unzip();
    let token = Uuid::new_v4();
    let query = sqlx::query!(
        "-- store::claim_answer_folder
         SELECT destination, was_requested, only_reads FROM claim_answer_folder($1, $2, $3, make_interval(secs => $4))",
        &destinations,
        &digests,
        token,
        lease.as_secs_f64()
    );
    let row = run!(pool, "claim_answer_folder", query.fetch_one)?;
    let (was_requested, only_reads) = (row.was_requested == Some(true), row.only_reads == Some(true));
    Ok(row.destination.map(|destination| Round { destination, was_requested, only_reads, token }))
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
///
/// A round that only reads clears no problem, because it has not tried the server. If it fails, it keeps its lease, so
/// that the next try does not follow at once.
pub async fn finish(pool: &Pool, round: Round, problem: Option<&str>) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::finish_answer_folder
         UPDATE answer_folders
         SET token = NULL, expires_at = CASE WHEN $4 AND $3::text IS NOT NULL THEN expires_at END,
             problem = coalesce($3, CASE WHEN $4 THEN problem END),
             problem_since = CASE WHEN $3 IS NOT NULL THEN coalesce(problem_since, clock_timestamp()) WHEN $4 THEN problem_since END
         WHERE destination_id = $1 AND token = $2",
        round.destination,
        round.token,
        problem.map(storable::text),
        round.only_reads
    );
    run!(pool, "finish_answer_folder", query.execute).map(drop)
}

/// Schedules another round after `wait`, for the work that this one has left.
pub async fn schedule_next_round(pool: &Pool, round: Round, wait: Duration) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::go_on_with_answers
         UPDATE answer_folders SET due_at = clock_timestamp() + make_interval(secs => $2) WHERE destination_id = $1",
        round.destination,
        wait.as_secs_f64()
    );
    run!(pool, "go_on_with_answers", query.execute).map(drop)
}

/// Lets the partner's silence count as acceptance of the files whose period had ended when this round began. The round
/// must have stored every answer.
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

/// Returns a time by which all earlier answers had been fetched, or the present if the folder was never listed.
pub async fn fetched_until(pool: &Pool, round: Round) -> Result<OffsetDateTime, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::answers_fetched_until
           SELECT least(listed_at, problem_since, clock_timestamp()) AS "until!" FROM answer_folders WHERE destination_id = $1"#,
        round.destination
    );
    run!(pool, "answers_fetched_until", query.fetch_one)
}

/// The result of [`note_listing`].
pub struct NewFiles {
    pub listed_at: OffsetDateTime,
    /// The indexes in the listing of the files that have not been fetched. If there are more than 100, those that seem
    /// to be older than the destination's first job come last.
    pub places: Vec<i32>,
}

/// Records that the folder was listed, and finds the new files in it. A file that was too large to fetch counts as new
/// again if a person requested the round, or if the rules have changed.
pub async fn note_listing(pool: &Pool, round: Round, digest: &str, files: &[Entry]) -> Result<NewFiles, StoreError> {
    let names: Vec<String> = files.iter().map(|file| file.name.clone()).collect();
    let (sizes, times): (Vec<i64>, Vec<i64>) =
        files.iter().map(|file| (stored_form(file.bytes), stored_form(file.modified))).unzip();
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

/// Schedules a check of the partner's server for each job whose answers have a new result.
pub async fn request_checks(pool: &Pool) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::request_checks_after_answer
         SELECT FROM request_checks_after_answer()"
    );
    run!(pool, "request_checks_after_answer", query.execute).map(drop)
}

/// Converts a size or a time to its stored form, in which -1 means that the server reports none.
pub(super) fn stored_form(value: Option<u64>) -> i64 {
    value.and_then(|value| i64::try_from(value).ok()).unwrap_or(-1)
}
