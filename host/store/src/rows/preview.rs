//! What a build would learn from the record, read without a lock or a write.

use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::job::facts::Sha256;
use waybill_rules::rows::{KeyedQuery, RowsWait};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

pub struct PreviewedRecord {
    pub id: i32,
    pub secret: Json<Sha256>,
    pub delivered_until: OffsetDateTime,
    /// The version in force has the same `row_key` and `send`.
    pub is_in_force: bool,
    pub waits: Option<Json<RowsWait>>,
}

/// `None` if no host has registered the query with this `row_key`. `scope` is that of [`super::AskedQuery`].
pub async fn record(
    pool: &Pool,
    destination: Uuid,
    name: &str,
    rule: &KeyedQuery,
    scope: &str,
) -> Result<Option<PreviewedRecord>, StoreError> {
    let query = sqlx::query_as!(
        PreviewedRecord,
        r#"-- store::previewed_record
           SELECT id, to_jsonb(encode(secret, 'hex')) AS "secret!: _",
                  delivered_until(id, sha256(secret || convert_to($5, 'UTF8'))) AS "delivered_until!",
                  retired_at IS NULL AND to_jsonb(send) = $4 AS "is_in_force!",
                  to_jsonb(why_rows_wait(destination_id)) AS "waits: _"
           FROM row_records WHERE destination_id = $1 AND query = $2 AND row_key = $3"#,
        destination,
        name,
        &rule.row_key,
        Json(rule.send) as _,
        scope
    );
    run!(pool, "previewed_record", query.fetch_optional)
}

/// Which of these rows a build would take, as their places from 0.
pub async fn due(pool: &Pool, record: i32, keys: &[Uuid], digests: &[i64]) -> Result<Vec<u32>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::due_rows
           SELECT ARRAY(SELECT place::integer - 1 FROM unnest(judge_rows($1, $2, $3)) WITH ORDINALITY AS one (standing, place)
                        WHERE standing IN ('new', 'changed')) AS "places!""#,
        record,
        keys,
        digests
    );
    Ok(run!(pool, "due_rows", query.fetch_one)?.into_iter().map(i32::cast_unsigned).collect())
}
