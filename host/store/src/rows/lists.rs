//! Finds and describes the rows of the table that lists them.

use std::ops::Range;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;

use super::owed::{RowStanding, WhyOwed};
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::{run, run_by_index};
use crate::database::timestamp::Timestamp;

/// A person's decision that a row is not sent.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct WriteOff {
    pub at: Timestamp,
    pub by: String,
    pub reason: String,
}

/// The latest version of a row.
#[derive(Debug, Deserialize)]
pub struct RowInLedger {
    pub id: Uuid,
    pub destination: Uuid,
    pub query: String,
    pub standing: RowStanding,
    /// Present if it is owed, and in no file.
    pub why: Option<WhyOwed>,
    /// The values of its key, which are stored only for some owed rows.
    pub key: Option<Vec<String>>,
    /// The builder's error for an invalid row.
    pub cause: Option<String>,
    /// The job that has it in its file, or else the one that found it. `None` if only a balance or a skip has found it.
    pub job: Option<Uuid>,
    pub found_at: Timestamp,
    /// Its place among the rows of that file, if it has an amount.
    pub position: Option<u32>,
    /// What the partner has answered about it in that file.
    pub verdict: Option<AnswerResult>,
    /// An answer has refused or returned it by name, in any file.
    pub was_refused: bool,
    /// The exact amount that it last had.
    pub amount: Option<String>,
    pub currency: Option<String>,
    pub write_off: Option<WriteOff>,
}

/// Leaves out the rows that no ledger knows.
pub async fn describe(pool: &Pool, keys: &[Uuid]) -> Result<Vec<RowInLedger>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::describe_listed_rows
           SELECT described AS "row!: Json<RowInLedger>" FROM describe_listed_rows($1) AS described"#,
        keys
    );
    Ok(run!(pool, "describe_listed_rows", query.fetch_all)?.into_iter().map(|Json(row)| row).collect())
}

/// True if a destination encrypts its files and keeps no clear text.
pub async fn hides_values(pool: &Pool, destination: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::hides_row_values
           SELECT hides_row_values($1) AS "hides!""#,
        destination
    );
    run!(pool, "hides_row_values", query.fetch_one)
}

/// A job, and the jobs of the other files of its set or of its pieces.
pub async fn files_of_delivery(pool: &Pool, job: Uuid) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::files_of_delivery
           SELECT files_of_delivery($1) AS "job!""#,
        job
    );
    run!(pool, "files_of_delivery", query.fetch_all)
}

/// The jobs whose files a statement for this time counts as delivered.
pub async fn delivered_between(
    pool: &Pool,
    destination: Uuid,
    time: Range<OffsetDateTime>,
) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::jobs_delivered_between
           SELECT jobs_delivered_between($1, $2, $3) AS "job!""#,
        destination,
        time.start,
        time.end
    );
    run!(pool, "jobs_delivered_between", query.fetch_all)
}

/// The jobs that may have refused or returned rows. `only_open` leaves out those about which everything is decided.
pub async fn jobs_with_refusals(pool: &Pool, destinations: &[Uuid], only_open: bool) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::jobs_with_refusals
           SELECT jobs_with_refusals($1, $2) AS "job!""#,
        destinations,
        only_open
    );
    run!(pool, "jobs_with_refusals", query.fetch_all)
}

/// Up to `most` of the rows that the deliveries of `jobs` owe or, without those, that the destinations owe.
pub async fn owed_keys(
    pool: &Pool,
    destinations: &[Uuid],
    jobs: Option<&[Uuid]>,
    most: u32,
) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::keys_of_owed_rows
           SELECT key AS "key!" FROM keys_of_owed_rows($1, $2) AS key LIMIT $3"#,
        destinations,
        jobs,
        i64::from(most)
    );
    run!(pool, "keys_of_owed_rows", query.fetch_all)
}

/// Up to `most` of the rows that people have skipped, or have written off singly.
pub async fn skipped_keys(pool: &Pool, destinations: &[Uuid], most: u32) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::keys_of_skipped_rows
           SELECT keys_of_skipped_rows($1, $2) AS "key!""#,
        destinations,
        most.cast_signed()
    );
    run!(pool, "keys_of_skipped_rows", query.fetch_all)
}

/// A job, as a table of rows names it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct JobOfRow {
    pub id: Uuid,
    pub destination: Uuid,
    pub delivery_key: String,
    /// The job that built its set, or else the job itself.
    pub set: Uuid,
    pub file: Option<String>,
    pub created_at: Timestamp,
    /// Null if its file was not sent.
    pub sent_at: Option<Timestamp>,
}

pub async fn jobs(pool: &Pool, ids: &[Uuid]) -> Result<Vec<JobOfRow>, StoreError> {
    let query = sqlx::query_as!(
        JobOfRow,
        r#"-- store::jobs_of_rows
           SELECT id, destination_id AS destination, delivery_key, coalesce(member_of, id) AS "set!", expected_file_name AS file,
                  created_at AS "created_at: _", coalesce(publish_intended_at, delivery_authorized_at) AS "sent_at: _"
           FROM export_jobs WHERE id = ANY ($1)"#,
        ids
    );
    run_by_index!(pool, "jobs_of_rows", query.fetch_all)
}
