//! Finds rows by columns other than their key, and reads the details of a single row. A search term is the digest of a
//! column's name and value.

use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;

use super::owed::WhyOwed;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

/// Records search terms, each with the digest of its row's key. `columns` are those of the query's `find_by`.
pub async fn note_terms(pool: &Pool, batch: i64, columns: &[String], terms: &[(Uuid, Uuid)]) -> Result<(), StoreError> {
    let (terms, keys): (Vec<_>, Vec<_>) = terms.iter().copied().unzip();
    let query = sqlx::query!(
        "-- store::note_search_terms
         SELECT FROM note_search_terms($1, $2, $3, $4)",
        batch,
        columns,
        &terms,
        &keys
    );
    run!(pool, "note_search_terms", query.execute).map(drop)
}

/// The rows that have one of these search terms or labels, up to `most` for each term. Each result is the term or label,
/// and the digest of the row's key.
pub async fn rows_with(
    pool: &Pool,
    terms: &[Uuid],
    labels: &[Uuid],
    most: u32,
) -> Result<Vec<(Uuid, Uuid)>, StoreError> {
    let query = sqlx::query!(
        r#"-- store::rows_with_terms
           SELECT term AS "term!", key AS "key!" FROM rows_with_terms($1, $3)
           UNION ALL
           SELECT label, unnest(rows_with_label(label)) FROM unnest($2::uuid[]) AS label"#,
        terms,
        labels,
        most.cast_signed()
    );
    Ok(run!(pool, "rows_with_terms", query.fetch_all)?.into_iter().map(|row| (row.term, row.key)).collect())
}

/// A column by which the rows of a ledger can be found.
pub struct SearchColumn {
    pub ledger: i32,
    /// `None` stands for the row key.
    pub column: Option<String>,
    /// `None` if no value is recorded yet.
    pub since: Option<Timestamp>,
}

pub async fn columns(pool: &Pool, ledgers: &[i32]) -> Result<Vec<SearchColumn>, StoreError> {
    let query = sqlx::query_as!(
        SearchColumn,
        r#"-- store::search_columns
           SELECT known.id AS ledger, one.name AS column, CASE WHEN one.since IS NOT NULL THEN greatest(one.since, purged_until) END AS "since: _"
           FROM ledgers AS known, LATERAL (
               SELECT NULL AS name, (SELECT began_at FROM row_batches WHERE ledger_id = known.id ORDER BY id LIMIT 1) AS since
               UNION ALL
               SELECT name, (searchable_since ->> name)::timestamptz
               FROM jsonb_array_elements_text((SELECT rules -> 'rows' -> 'queries' -> query -> 'find_by' FROM destinations WHERE id = destination_id)) AS name
           ) AS one
           WHERE known.id = ANY ($1)"#,
        ledgers
    );
    run!(pool, "search_columns", query.fetch_all)
}

/// What is known about one row, apart from the files that contained it.
#[derive(Debug, Deserialize)]
pub struct RowFacts {
    /// `None` if no ledger knows the row.
    pub ledger: Option<i32>,
    pub is_withdrawn: bool,
    /// Present if it is owed, and in no file.
    pub owed: Option<OwedFacts>,
    /// The oldest first.
    pub findings: Vec<RowFinding>,
}

#[derive(Debug, Deserialize)]
pub struct OwedFacts {
    pub why: WhyOwed,
    /// For an invalid row: the builder's message, which may quote values.
    pub cause: Option<String>,
    /// The job that found it first. `None` if a balance did.
    pub job: Option<Uuid>,
    pub found_at: Timestamp,
}

/// What one answer says about the row in one job's file.
#[derive(Debug, Deserialize)]
pub struct RowFinding {
    pub at: Timestamp,
    pub job: Uuid,
    pub answer: Uuid,
    pub answer_name: String,
    pub reader: Option<String>,
    pub result: AnswerResult,
    pub code: String,
    pub reason: Option<String>,
    pub is_return: bool,
}

pub async fn facts(pool: &Pool, key: Uuid) -> Result<RowFacts, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::describe_row
           SELECT describe_row($1) AS "facts!: Json<RowFacts>""#,
        key
    );
    Ok(run!(pool, "describe_row", query.fetch_one)?.0)
}

/// A row that was left out of a file, because the builder fails on it.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
pub struct InvalidRow {
    /// The row's id in the ledger.
    pub id: Uuid,
    pub query: String,
    /// The values of its key.
    pub key: Option<Vec<String>>,
    /// The builder's error for a file with only this row.
    pub cause: Option<String>,
}

pub async fn invalid_rows(pool: &Pool, job: Uuid) -> Result<Vec<InvalidRow>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::invalid_rows_of
           SELECT invalid_rows_of($1) AS "rows!: Json<Vec<InvalidRow>>""#,
        job
    );
    Ok(run!(pool, "invalid_rows_of", query.fetch_one)?.0)
}

/// Those of the requested rows that belong to one ledger, and that were found with the same parameters.
pub struct RowsOfLedger {
    pub ledger: i32,
    pub keys: Vec<Uuid>,
    /// A value of `:delivered_until` with which the query has returned each of them.
    pub since: OffsetDateTime,
    /// The parameters of the job that found them. For rows that no job has found, they are those of the ledger's latest job.
    pub scope: Option<serde_json::Value>,
}

/// The groups that were found last come first.
pub async fn by_ledger(pool: &Pool, keys: &[Uuid]) -> Result<Vec<RowsOfLedger>, StoreError> {
    let query = sqlx::query_as!(
        RowsOfLedger,
        r#"-- store::rows_by_ledger
           SELECT ledger_id AS "ledger!", array_agg(key) AS "keys!", min(coalesce(least(since, horizon), 'epoch')) AS "since!",
                  job.scope AS "scope?"
           FROM unnest($1::uuid[]) AS key
           CROSS JOIN LATERAL (SELECT * FROM batches_with_row(key) ORDER BY kind = 'file' DESC, id DESC LIMIT 1) AS batch
           LEFT JOIN LATERAL (
               SELECT scope FROM export_jobs WHERE id = coalesce(batch.job_id, (
                   SELECT job_id FROM row_batches WHERE ledger_id = batch.ledger_id AND kind = 'file' ORDER BY id DESC LIMIT 1))
               OFFSET 0) AS job ON true
           GROUP BY ledger_id, job.scope ORDER BY max(batch.id) DESC"#,
        keys
    );
    run!(pool, "rows_by_ledger", query.fetch_all)
}
