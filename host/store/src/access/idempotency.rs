//! Requests by their client's key. The key's row is written before the work, so a request is never done twice.

use serde_json::Value;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::storable;

pub struct Key {
    /// Nil for a request about the installation.
    pub tenant: Uuid,
    pub key: String,
}

pub enum KeyState {
    /// This request has taken the key, and does the work.
    Taken,
    Answered(Value),
    InFlight,
    /// Its host never recorded an answer.
    Abandoned,
    OtherContent,
}

pub async fn take(
    pool: &Pool,
    key: &Key,
    operation: &str,
    fingerprint: &[u8],
    by: &str,
) -> Result<KeyState, StoreError> {
    let query = sqlx::query!(
        r#"-- store::take_key
        WITH taken AS (
            INSERT INTO idempotency_keys (tenant_id, key, operation, fingerprint, started_by) VALUES ($1, $2, $3, $4, $5)
            ON CONFLICT DO NOTHING
            RETURNING key)
        SELECT EXISTS (SELECT FROM taken) AS "taken!", earlier.fingerprint <> $4 AS other, earlier.answer AS "answer?",
               earlier.started_at < clock_timestamp() - interval '10 minutes' AS abandoned
        FROM (SELECT) AS one
        LEFT JOIN idempotency_keys AS earlier ON earlier.tenant_id = $1 AND earlier.key = $2"#,
        key.tenant,
        key.key,
        operation,
        fingerprint,
        by
    );
    let row = run!(pool, "take_key", query.fetch_one)?;
    Ok(match row.answer {
        _ if row.taken => KeyState::Taken,
        _ if row.other == Some(true) => KeyState::OtherContent,
        Some(answer) => KeyState::Answered(answer),
        None if row.abandoned == Some(true) => KeyState::Abandoned,
        None => KeyState::InFlight,
    })
}

pub async fn answer(pool: &Pool, key: &Key, answer: Value) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::answer_key
        UPDATE idempotency_keys SET answered_at = clock_timestamp(), answer = $3 WHERE tenant_id = $1 AND key = $2",
        key.tenant,
        key.key,
        storable::document(answer)
    );
    run!(pool, "answer_key", query.execute).map(drop)
}

/// Frees the key of a request that was refused.
pub async fn release(pool: &Pool, key: &Key) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::release_key
        DELETE FROM idempotency_keys WHERE tenant_id = $1 AND key = $2",
        key.tenant,
        key.key
    );
    run!(pool, "release_key", query.execute).map(drop)
}
