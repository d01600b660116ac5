//! Reads what a build would learn from a ledger, without locking or writing.

use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::job::facts::Sha256;
use waybill_rules::rows::{KeyedQuery, RowsWait};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// A ledger as the next build would find it.
pub struct PreviewedLedger {
    pub id: i32,
    pub secret: Json<Sha256>,
    pub delivered_until: OffsetDateTime,
    /// What `delivered_until` would be without the owed rows.
    pub watermark: OffsetDateTime,
    /// The `:period_start` with which a query would return the owed rows.
    pub owed_periods_start: Option<OffsetDateTime>,
    /// The destination's active version has the same `row_key` and `send`.
    pub is_active: bool,
    pub waits: Option<Json<RowsWait>>,
}

/// `None` if no host has registered the query with this `row_key`. `scope` is that of [`super::AskedQuery`].
pub async fn ledger(
    pool: &Pool,
    destination: Uuid,
    name: &str,
    rule: &KeyedQuery,
    scope: &str,
) -> Result<Option<PreviewedLedger>, StoreError> {
    let query = sqlx::query_as!(
        PreviewedLedger,
        r#"-- store::previewed_record
           SELECT id, to_jsonb(encode(secret, 'hex')) AS "secret!: _",
                  delivered_until(id, sha256(secret || convert_to($5, 'UTF8'))) AS "delivered_until!",
                  watermark(id, sha256(secret || convert_to($5, 'UTF8'))) AS "watermark!",
                  start_of_owed_periods(id, sha256(secret || convert_to($5, 'UTF8'))) AS owed_periods_start,
                  retired_at IS NULL AND to_jsonb(send) = $4 AS "is_active!",
                  to_jsonb(why_rows_wait(destination_id)) AS "waits: _"
           FROM ledgers WHERE destination_id = $1 AND query = $2 AND row_key = $3"#,
        destination,
        name,
        &rule.row_key,
        Json(rule.send) as _,
        scope
    );
    run!(pool, "previewed_record", query.fetch_optional)
}

/// Which of these rows a build would take, as their places from 0.
pub async fn due(pool: &Pool, ledger: i32, keys: &[Uuid], digests: &[i64]) -> Result<Vec<u32>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::due_rows
           SELECT ARRAY(SELECT place::integer - 1 FROM unnest(classify_rows($1, $2, $3)) WITH ORDINALITY AS one (standing, place)
                        WHERE standing IN ('new', 'changed')) AS "places!""#,
        ledger,
        keys,
        digests
    );
    Ok(run!(pool, "due_rows", query.fetch_one)?.into_iter().map(i32::cast_unsigned).collect())
}

/// Those of these rows that a build may take even beyond its usual lookback, because they are owed or withdrawn.
pub async fn owed(pool: &Pool, keys: &[Uuid]) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::due_owed_rows
           SELECT owed_rows_among($1, true) AS "keys!""#,
        keys
    );
    run!(pool, "due_owed_rows", query.fetch_one)
}

/// Returns three counts: all of these rows, those that the ledger has, and those of the latter whose values have
/// changed.
pub async fn count_recorded(pool: &Pool, ledger: i32, keys: &[Uuid], digests: &[i64]) -> Result<[u64; 3], StoreError> {
    let query = sqlx::query!(
        r#"-- store::count_recorded_rows
           SELECT count(*) AS "all!", count(*) FILTER (WHERE is_recorded) AS "recorded!",
                  count(*) FILTER (WHERE is_recorded AND one.digest IS DISTINCT FROM (
                      SELECT digest FROM row_entries WHERE key = one.key AND is_current LIMIT 1)) AS "changed!"
           FROM unnest(classify_rows($1, $2, $3), $2, $3) AS one (standing, key, digest),
                LATERAL (SELECT standing NOT IN ('new', 'held') AS is_recorded) AS judged"#,
        ledger,
        keys,
        digests
    );
    let row = run!(pool, "count_recorded_rows", query.fetch_one)?;
    Ok([row.all, row.recorded, row.changed].map(i64::unsigned_abs))
}

/// What a build would ask a person if its rows came from this source, with a key of this type.
pub async fn question(pool: &Pool, ledger: i32, source: &str, key_type: &str) -> Result<Option<RowsWait>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::question_about_source
           SELECT to_jsonb(question_about_source(known, $2, $3)) AS "question: Json<RowsWait>" FROM ledgers AS known WHERE id = $1"#,
        ledger,
        source,
        key_type
    );
    Ok(run!(pool, "question_about_source", query.fetch_one)?.map(|question| question.0))
}
