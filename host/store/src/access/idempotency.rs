//! Idempotency keys, with which a client can safely repeat a request.
//!
//! A key's row is written before the request's work begins, so the work is never done twice. The response is stored
//! afterwards, and a repeated request gets that response. "Answer" in this file means such a response.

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

/// What a request found when it tried to take its key.
pub enum KeyState {
    /// This request has taken the key, and does the work.
    Taken,
    /// An earlier request with this key has finished, with this response.
    Answered(Value),
    /// An earlier request with this key is still running.
    InFlight,
    /// An earlier request took the key more than ten minutes ago, and its host never stored a response.
    Abandoned,
    /// The key was already used for a different request.
    OtherContent,
}

/// Takes the key, unless an earlier request has it. `fingerprint` identifies the request's content.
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

/// Stores the response for later requests with the same key.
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
