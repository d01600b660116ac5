//! The statements of a balance, which compares a ledger with what the source has now to find missed rows.
//!
//! A parameter named `batch` identifies one balance of one query. Its horizon is
//! the earlier watermark with which it runs the query.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;

use super::owed::{BalanceFigures, RowStanding};
use super::take::AskedQuery;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

#[derive(Deserialize)]
pub struct BegunBalance {
    pub batch: i64,
    /// The watermark that the next regular run would get.
    pub delivered_until: Timestamp,
    pub horizon: Timestamp,
    /// The balance cannot check as far back as was asked, because older rows were purged from the ledger.
    pub stops_at_purge: bool,
}

/// The rows that have the same status and currency.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RowTally {
    pub standing: RowStanding,
    pub currency: Option<String>,
    pub rows: u64,
    /// The exact sum, if the query names an amount. A row that is in a file counts with the amount that it has there.
    pub sum: Option<String>,
    /// Under `send = "once"`: how many have changed since they were sent.
    pub with_other_values: u64,
}

#[derive(Deserialize)]
pub struct BalancedChunk {
    pub tallies: Vec<RowTally>,
    /// The places in the chunk, counted from 1, of the rows that no file has and of the refused rows.
    pub found_places: Vec<usize>,
    /// For each row whose amount or currency has changed, by its place: the amount and currency that were sent.
    pub changed_amounts: BTreeMap<usize, (String, String)>,
    /// The rows that were created after a row with the same key had been sent or skipped.
    pub reused_places: BTreeSet<usize>,
    /// The withdrawn rows that need no decision. If rows are related, these await [`send_rows_that_came_back`].
    pub come_back: Option<Vec<Uuid>>,
}

/// Rows of the source, as parallel lists.
pub struct ComparedRows<'a> {
    pub keys: &'a [Uuid],
    pub digests: &'a [i64],
    /// Empty if the query names no column for an amount.
    pub amounts: &'a [Option<&'a str>],
    /// Empty if the query names no column for a currency.
    pub currencies: &'a [&'a str],
    /// Empty if the query names no column for a creation time.
    pub creation_times: &'a [&'a str],
    /// A row may belong to others, as in a set or a piece.
    pub are_related: bool,
}

/// The scopes of the jobs that have delivered within this time, and that of the last one. The newest come first.
pub async fn last_scopes(pool: &Pool, ledger: i32, within: Duration) -> Result<Vec<serde_json::Value>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::last_scopes
         SELECT job.scope FROM (
             SELECT job_id, began_at, max(began_at) OVER () AS latest
             FROM (SELECT DISTINCT scope_digest AS digest FROM row_batches WHERE ledger_id = $1) AS scopes, LATERAL (
                 SELECT (batch).* FROM (SELECT batch FROM row_batches AS batch WHERE ledger_id = $1 AND scope_digest = digest AND kind = 'file'
                                        ORDER BY id DESC OFFSET 0) AS earlier
                 WHERE batch_has_arrived(batch) LIMIT 1) AS last) AS delivered
         JOIN export_jobs AS job ON job.id = job_id
         WHERE began_at >= least(latest, statement_timestamp() - make_interval(secs => $2)) ORDER BY began_at DESC",
        ledger, within.as_secs_f64()
    );
    run!(pool, "last_scopes", query.fetch_all)
}

/// Adds up the tallies of several chunks. The database does that, because its decimals have no limit.
pub async fn add_up(pool: &Pool, tallies: &[RowTally]) -> Result<Vec<RowTally>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::add_up_tallies
           SELECT coalesce(jsonb_agg(total), '[]') AS "all!: Json<Vec<RowTally>>" FROM (
               SELECT standing, currency, sum(rows) AS rows, sum(sum)::text AS sum, sum(with_other_values) AS with_other_values
               FROM jsonb_to_recordset($1) AS one (standing text, currency text, rows bigint, sum numeric, with_other_values bigint)
               GROUP BY standing, currency ORDER BY standing, currency) AS total"#,
        Json(tallies) as _
    );
    Ok(run!(pool, "add_up_tallies", query.fetch_one)?.0)
}

#[derive(Deserialize)]
pub struct DeliveredPeriod {
    /// The job's `period_start` and `period_end`.
    pub period: (String, Option<String>),
    pub began_at: Timestamp,
}

#[derive(Deserialize)]
pub struct DeliveredPeriods {
    pub periods: Vec<DeliveredPeriod>,
    /// The balance must check the periods that have ended since this time.
    pub back_to: Timestamp,
    /// The rows of periods that began earlier may have been purged from the ledger.
    pub complete_since: Option<Timestamp>,
    pub now: Timestamp,
}

/// The periods of one scope whose files have arrived, for a balance that checks back as far as `reach`.
pub async fn delivered_periods(
    pool: &Pool,
    ledger: i32,
    scope: &str,
    reach: Duration,
) -> Result<DeliveredPeriods, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::delivered_periods
           SELECT delivered_periods($1, $2, make_interval(secs => $3)) AS "answer!: Json<DeliveredPeriods>""#,
        ledger,
        scope,
        reach.as_secs_f64()
    );
    Ok(run!(pool, "delivered_periods", query.fetch_one)?.0)
}

/// True if a balance has found that a wider period changes the rows of this version of the ledger's query.
pub async fn is_unbalanced(pool: &Pool, ledger: i32, query_digest: &str) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::is_unbalanced
           SELECT EXISTS (SELECT FROM ledgers WHERE id = $1 AND unbalanced_query = $2) AS "is_unbalanced!""#,
        ledger,
        query_digest
    );
    run!(pool, "is_unbalanced", query.fetch_one)
}

/// Records what [`is_unbalanced`] returns. Later data may not show the difference any more.
pub async fn mark_unbalanced(pool: &Pool, ledger: i32, query_digest: &str) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::mark_unbalanced
         SELECT FROM mark_unbalanced($1, $2)",
        ledger,
        query_digest
    );
    run!(pool, "mark_unbalanced", query.execute).map(drop)
}

/// Begins a balance that checks back as far as `reach`, or else the `periods` from the first time to the second.
/// Returns `None` in recovery mode, or while the ledger needs a person's decision.
pub async fn begin(
    pool: &Pool,
    ledger: i32,
    asked: &AskedQuery,
    reach: Duration,
    periods: Option<[time::OffsetDateTime; 2]>,
) -> Result<Option<BegunBalance>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::begin_balance
           SELECT coalesce(begin_balance($1, $2, make_interval(secs => $3), $4, $5), 'null') AS "answer!: Json<Option<BegunBalance>>""#,
        ledger,
        Json(asked) as _,
        reach.as_secs_f64(),
        periods.map(|[start, _]| start),
        periods.map(|[_, end]| end)
    );
    Ok(run!(pool, "begin_balance", query.fetch_one)?.0)
}

/// The part of a balance that searches beyond its horizon for owed and withdrawn rows.
pub struct Search {
    pub batch: i64,
    pub back_to: time::OffsetDateTime,
}

/// `None` if no owed or withdrawn row lies beyond the horizon of this balance.
pub async fn begin_search(pool: &Pool, batch: i64) -> Result<Option<Search>, StoreError> {
    let query = sqlx::query_as!(
        Search,
        r#"-- store::begin_search
           SELECT batch AS "batch!", back_to AS "back_to!" FROM begin_search($1)"#,
        batch
    );
    run!(pool, "begin_search", query.fetch_optional)
}

/// Those of these rows that are owed or withdrawn.
pub async fn sought(pool: &Pool, keys: &[Uuid]) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::sought_rows
           SELECT sought_rows($1) AS "keys!""#,
        keys
    );
    run!(pool, "sought_rows", query.fetch_one)
}

/// Compares a chunk of rows with the ledger, and records those that no file has as owed. `is_ordinary` says that the
/// next regular run would also return these rows.
pub async fn compare(
    pool: &Pool,
    batch: i64,
    is_ordinary: bool,
    rows: &ComparedRows<'_>,
) -> Result<BalancedChunk, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::balance_rows
           SELECT to_jsonb(balance_rows($1, $2, $3, $4, $5::text[]::numeric[], $6, $7, $8)) AS "answer!: Json<BalancedChunk>""#,
        batch,
        is_ordinary,
        rows.keys,
        rows.digests,
        rows.amounts as _,
        rows.currencies as _,
        rows.creation_times as _,
        rows.are_related
    );
    Ok(run!(pool, "balance_rows", query.fetch_one)?.0)
}

/// How the rows that a build has read beyond its usual lookback depend on each other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OldRows {
    Independent,
    /// Any of them may belong to any other, so withdrawn rows await [`send_rows_that_came_back`].
    OfSet,
    /// They are in pieces that would be incomplete, so all of them need a decision.
    OfIncompletePieces,
}

#[derive(Default)]
pub struct ReportedRows {
    /// The build must not take these.
    pub unsent: Vec<Uuid>,
    /// Those of them that were withdrawn and need no decision.
    pub come_back: Vec<Uuid>,
}

/// Checks rows that a build has read beyond its usual lookback, and records the unsent ones as a balance would.
pub async fn report_old_rows(
    pool: &Pool,
    batch: i64,
    (keys, digests): &(Vec<Uuid>, Vec<i64>),
    rows: OldRows,
) -> Result<ReportedRows, StoreError> {
    let query = sqlx::query_as!(
        ReportedRows,
        r#"-- store::report_old_rows
           SELECT unsent AS "unsent!", coalesce(come_back, '{}') AS "come_back!" FROM report_old_rows($1, $2, $3, $4, $5)"#,
        batch,
        keys,
        digests,
        rows != OldRows::Independent,
        rows == OldRows::OfIncompletePieces
    );
    run!(pool, "report_old_rows", query.fetch_one)
}

/// Makes withdrawn rows of one destination due. With `since_batch`, they wait for a decision instead if that batch or a
/// later one has found missed rows.
pub async fn send_rows_that_came_back(pool: &Pool, keys: &[Uuid], since_batch: Option<i64>) -> Result<(), StoreError> {
    if keys.is_empty() {
        return Ok(());
    }
    let query = sqlx::query!(
        "-- store::send_rows_that_came_back
         SELECT FROM send_rows_that_came_back($1, $2)",
        keys,
        since_batch
    );
    run!(pool, "send_rows_that_came_back", query.execute).map(drop)
}

/// Stores the key values of owed and refused rows, so that people can list them. `names` has them by key digest.
pub async fn name_rows(pool: &Pool, batch: i64, names: &BTreeMap<Uuid, Vec<&str>>) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::name_rows
         SELECT FROM store_row_keys($1, $2)",
        batch,
        Json(names) as _
    );
    run!(pool, "name_rows", query.execute).map(drop)
}

/// Ends a balance that has read all its rows, and returns how many rows are withdrawn.
pub async fn finish(pool: &Pool, batch: i64) -> Result<u64, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::finish_balance
           SELECT finish_balance($1) AS "withdrawn!""#,
        batch
    );
    run!(pool, "finish_balance", query.fetch_one).map(i64::unsigned_abs)
}

pub struct DueBalance {
    pub destination: Uuid,
    /// It is time to check as far back as the ledger is complete.
    pub is_full: bool,
}

/// Chooses one of these destinations whose balance is due. Each comes with the digest of this host's queries.
pub async fn claim(pool: &Pool, served: &[Uuid], query_digests: &[String]) -> Result<Option<DueBalance>, StoreError> {
    let query = sqlx::query_as!(
        DueBalance,
        r#"-- store::claim_balance
           SELECT destination AS "destination!", is_full AS "is_full!" FROM claim_balance($1, $2)"#,
        served,
        query_digests
    );
    run!(pool, "claim_balance", query.fetch_optional)
}

/// Stores the result of a destination's balance. `figures` is `None` if the balance has failed.
pub async fn record(
    pool: &Pool,
    destination: Uuid,
    query_digest: &str,
    sentence: &str,
    figures: Option<&[BalanceFigures]>,
    batches: &[i64],
    why_incomplete: Option<&str>,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::record_balance
         SELECT FROM record_balance($1, $2, $3, $4, $5, $6, $7)",
        destination,
        query_digest,
        sentence,
        figures.is_none(),
        batches,
        why_incomplete,
        figures.map(Json) as _
    );
    run!(pool, "record_balance", query.execute).map(drop)
}

/// Records that a full balance has finished, or why it has failed where a shorter one succeeded.
pub async fn record_full(pool: &Pool, destination: Uuid, failure: Option<&str>) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::record_full_balance
         SELECT FROM record_full_balance($1, $2)",
        destination,
        failure
    );
    run!(pool, "record_full_balance", query.execute).map(drop)
}
