//! Answers that a person adds by hand, either by uploading a file or by recording what the partner said. Only the
//! database role `waybill_corrector` may add them.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;

use super::verdicts::run_and_judge;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// An answer to be added. Its fields are columns of the table `answers`.
#[derive(Debug, Serialize)]
pub struct NewAnswer<'a> {
    pub destination_id: Uuid,
    pub name: &'a str,
    pub upload_id: Uuid,
    pub added_by: &'a str,
    pub added_because: &'a str,
    /// The unreadable answer that this one replaces.
    pub stands_for: Option<Uuid>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(tag = "outcome")]
pub enum AddOutcome {
    Added {
        answer: Uuid,
    },
    AlreadyAdded {
        answer: Uuid,
    },
    /// Waybill is in recovery mode.
    Held,
    /// The answer that it should replace was read successfully, and already counts.
    AlreadyRead,
    /// The job's file cannot have reached the partner before this answer.
    NotSentBefore,
    /// According to the ledger, the job's file has no row with the digest `stranger`.
    NotInFile {
        stranger: Uuid,
    },
}

/// Adds an uploaded file as an answer, and requests that a host read it.
pub async fn hand_in(pool: &Pool, answer: &NewAnswer<'_>) -> Result<AddOutcome, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::add_answer_file
           SELECT to_jsonb(done) AS "done!: Json<AddOutcome>" FROM add_answer_file(jsonb_populate_record(NULL::answers, $1)) AS done"#,
        json!(answer)
    );
    Ok(run!(pool, "add_answer_file", query.fetch_one)?.0)
}

#[derive(Debug, Serialize)]
pub struct RefusedRow {
    pub digest: Uuid,
    pub words: Vec<String>,
}

/// Records a person's statement of what the partner answered to a job. It counts at once.
pub async fn record(
    pool: &Pool,
    answer: &NewAnswer<'_>,
    job: Uuid,
    result: Option<AnswerResult>,
    their_reason: Option<&str>,
    refused: &[RefusedRow],
) -> Result<AddOutcome, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::record_answer
           SELECT to_jsonb(done) AS "done!: Json<AddOutcome>"
           FROM record_answer(jsonb_populate_record(NULL::answers, $1), $2, $3, $4, $5) AS done"#,
        json!(answer),
        job,
        result.map(AnswerResult::code),
        their_reason,
        json!(refused)
    );
    Ok(run_and_judge!(pool, "record_answer", query)?.0)
}

/// The query by whose `row_key` the rows of a job's file are named.
pub async fn answered_query(pool: &Pool, job: Uuid) -> Result<Option<String>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::answered_query
         SELECT answered_query($1)",
        job
    );
    run!(pool, "answered_query", query.fetch_one)
}

/// Returns the rules of the destination's active version.
pub async fn active_rules(pool: &Pool, destination: Uuid) -> Result<Value, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::rules_for_added_answer
         SELECT rules FROM destinations WHERE id = $1",
        destination
    );
    run!(pool, "rules_for_added_answer", query.fetch_one)
}

pub struct NamedAnswer {
    pub id: Uuid,
    pub name: String,
}

/// At most two of the destination's answers whose ids lie in a range.
pub async fn names(pool: &Pool, destination: Uuid, ids: &RangeInclusive<Uuid>) -> Result<Vec<NamedAnswer>, StoreError> {
    let query = sqlx::query_as!(
        NamedAnswer,
        "-- store::names_of_answers
         SELECT id, name FROM answers WHERE destination_id = $1 AND id BETWEEN $2 AND $3 LIMIT 2",
        destination,
        ids.start(),
        ids.end()
    );
    run!(pool, "names_of_answers", query.fetch_all)
}
