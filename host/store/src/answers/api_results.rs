//! Stores the fields of an API's replies, such as the id of an import, and tracks the results that the API still has to
//! give. A route is a request, named in the manifest, that gives such a result. Every statement is safe to repeat.

use std::time::Duration;

use serde::Deserialize;
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::answers::AnswerRules;
use waybill_rules::api::{KeptFields, ReplyFields};
use waybill_rules::ids::{AttemptId, JobId};

use super::fetching::Round;
use super::verdicts::run_and_judge;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::storable;

/// Records the fields of a reply. If one of its ids belongs to another job, it returns a message that says so instead.
///
/// Fields from before the commit reach the journal with the publish fence. Fields from after the fence need an event of
/// their own to get there, which this statement adds.
pub async fn keep_fields(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    worker: &str,
    kept: &KeptFields,
) -> Result<Option<String>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::keep_reply_fields
         WITH kept AS MATERIALIZED (SELECT keep_reply_fields($1, $2, $3) AS clash),
         event AS (
             INSERT INTO export_attempt_events (job_id, attempt_id, kind, observed_by, detail, recorded_at)
             SELECT id, attempt_id, 'DeliveryEvidence', $4, jsonb_build_object('evidence', 'observation', 'api', $3::jsonb), clock_timestamp()
             FROM export_jobs, kept WHERE id = $1 AND publish_intended_at IS NOT NULL AND clash IS NULL)
         SELECT clash FROM kept",
        job,
        attempt,
        storable::document(serde_json::json!(kept)),
        worker
    );
    Ok(run!(pool, "keep_reply_fields", query.fetch_one)?.map(|clash| match clash.as_slice() {
        [field, id, other] => format!("the {field} {id} already belongs to the job {other}"),
        _ => "its id already belongs to another job".to_owned(),
    }))
}

/// The fields that are known to belong to this job alone.
pub async fn ids_of(pool: &Pool, job: Uuid) -> Result<ReplyFields, StoreError> {
    let query = sqlx::query!(
        "-- store::reply_ids
         SELECT name, value FROM reply_fields WHERE job_id = $1 AND id_at IS NOT NULL",
        job
    );
    Ok(run!(pool, "reply_ids", query.fetch_all)?.into_iter().map(|row| (row.name, row.value)).collect())
}

/// The ids of each upload that another job of this job's delivery key has begun and never committed.
pub async fn uncommitted_uploads(pool: &Pool, job: Uuid) -> Result<Vec<ReplyFields>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::uncommitted_uploads
           SELECT jsonb_object_agg(field.name, field.value) AS "ids!: Json<ReplyFields>"
           FROM export_jobs AS own
           JOIN export_jobs AS other USING (tenant_id, delivery_key)
           JOIN reply_fields AS field ON field.job_id = other.id
           WHERE own.id = $1 AND other.id <> own.id AND field.id_at IS NOT NULL AND NOT may_have_arrived(other)
           GROUP BY other.id"#,
        job
    );
    Ok(run!(pool, "uncommitted_uploads", query.fetch_all)?.into_iter().map(|ids| ids.0).collect())
}

/// A delivered job whose result is missing.
#[derive(Debug, Deserialize)]
pub struct AwaitedResult {
    pub job: Uuid,
    pub routes: Vec<String>,
    pub waited_seconds: u64,
    /// Another of its results counts every row as accepted.
    pub counts_accept_all: bool,
    /// The server to which its file was sent, unless its history was purged.
    pub server: Option<String>,
    /// The values for the result requests: its key, its file's final name, and the ids from the API's replies.
    pub values: ReplyFields,
}

/// Makes every missing or unreadable result of the destination due at once.
pub async fn await_unread(pool: &Pool, round: Round) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::await_unread_results
         SELECT FROM await_unread_results($1)",
        round.destination
    );
    run!(pool, "await_unread_results", query.execute).map(drop)
}

/// Takes the next job that is due. It is not due again for at least `pause`.
pub async fn next_awaited(
    pool: &Pool,
    round: Round,
    routes: &[String],
    pause: Duration,
) -> Result<Option<AwaitedResult>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::next_awaited_result
           SELECT next_awaited_result($1, $2, make_interval(secs => $3)) AS "awaited: Json<AwaitedResult>""#,
        round.destination,
        routes,
        pause.as_secs_f64()
    );
    Ok(run!(pool, "next_awaited_result", query.fetch_one)?.map(|awaited| awaited.0))
}

/// Records the stored content of a route's answer, with the length of each page.
pub async fn add(pool: &Pool, JobId(job): JobId, route: &str, upload: Uuid, pages: &[i64]) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::add_result
         SELECT FROM add_result($1, $2, $3, $4, NULL)",
        job,
        route,
        upload,
        pages
    );
    run!(pool, "add_result", query.execute)?;
    crate::uploads::hand_over(pool, &[upload]).await
}

/// Records that the status route reports a failed import, of which the partner may have kept some rows.
pub async fn add_failed_import(pool: &Pool, job: Uuid, why: &str) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::add_failed_import
         SELECT FROM add_failed_import($1, $2)",
        job,
        storable::text(why)
    );
    run!(pool, "add_failed_import", query.execute).map(drop)
}

/// Ends the wait for a result with an unreadable answer, which tells a person why the result is missing.
pub async fn add_missing(pool: &Pool, job: Uuid, route: &str, why: &str) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::add_missing_result
         SELECT FROM add_result($1, $2, NULL, NULL, $3)",
        job,
        route,
        storable::text(why)
    );
    run!(pool, "add_missing_result", query.execute).map(drop)
}

/// Ends the wait for a result with an answer about the whole file. It refuses the file with the partner's reason in
/// `refusal`, and otherwise accepts it.
pub async fn add_for_whole_file(
    pool: &Pool,
    job: Uuid,
    route: &str,
    rules: &AnswerRules,
    refusal: Option<&str>,
) -> Result<(), StoreError> {
    const ACT: &str = "add_result_for_file";
    let rules = serde_json::to_value(rules).map_err(|error| StoreError::unreadable(ACT, error))?;
    let query = sqlx::query!(
        "-- store::add_result_for_file
         SELECT FROM add_result_for_file($1, $2, $3, $4)",
        job,
        route,
        rules,
        refusal.map(storable::text)
    );
    run_and_judge!(pool, ACT, query).map(drop)
}

/// The status of an API's reply to a commit, where that reply is the answer. If several replies differ, the status that
/// is listed last applies.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum CommitReply {
    RefusesNothing,
    /// It cannot be read or matched, or no host has read it within two minutes.
    Unclear,
    Refuses,
    BeingRead,
}

/// Returns the combined status of the replies to the commits of a job, its pieces and the members of its set. `None` if
/// no such reply is stored.
pub async fn commit_reply(pool: &Pool, job: Uuid) -> Result<Option<CommitReply>, StoreError> {
    let query = sqlx::query!(
        r#"-- store::commit_replies
           SELECT DISTINCT unread_since > statement_timestamp() - interval '2 minutes' AS is_recent, result, is_understood AS "is_understood!"
           FROM commit_replies($1)"#,
        job
    );
    let replies = run!(pool, "commit_replies", query.fetch_all)?.into_iter();
    let states = replies.map(|reply| match (reply.is_recent, reply.result.as_deref()) {
        (Some(true), _) => CommitReply::BeingRead,
        (_, Some("partly_accepted" | "refused")) => CommitReply::Refuses,
        (None, _) if reply.is_understood => CommitReply::RefusesNothing,
        _ => CommitReply::Unclear,
    });
    Ok(states.max())
}
