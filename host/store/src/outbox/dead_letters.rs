//! Entries that the drain has given up on, and a person's decision to send them again.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct OutboxEntry {
    pub message: Uuid,
    /// `broker`, or `webhook:` and its name.
    pub channel: String,
    /// `ExportReady` for a wake-up, or the type of the event.
    pub kind: String,
    pub job: Option<Uuid>,
    pub created_at: Timestamp,
    pub claims: i32,
    pub failures: i32,
    pub last_error_code: Option<String>,
    pub dead_lettered_at: Option<Timestamp>,
    /// `max_claims_exceeded` or `max_failures_exceeded`.
    pub dead_reason_code: Option<String>,
    pub published_at: Option<Timestamp>,
    #[schemars(with = "Vec<Replay>")]
    pub replays: Json<Vec<Replay>>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Replay {
    pub by: String,
    pub reason: String,
    pub recorded_at: Timestamp,
    /// The entry's counts and codes at that time.
    pub found: serde_json::Value,
}

/// The ids of dead letters, or of entries that failed and are still tried, in order.
pub async fn find(
    pool: &Pool,
    retrying: bool,
    channel: Option<&str>,
    after: Option<Uuid>,
    most: u16,
) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::find_dead_letters
        WITH failed AS MATERIALIZED (
            SELECT message_id, channel FROM outbox_claims WHERE NOT $1 AND dead_lettered_at IS NOT NULL
            UNION ALL
            SELECT message_id, channel FROM outbox_claims WHERE $1 AND finished_at IS NULL AND dead_lettered_at IS NULL AND failures > 0)
        SELECT message_id AS "message!" FROM failed
        WHERE coalesce(channel = $2, true) AND message_id > $3 ORDER BY message_id LIMIT $4"#,
        retrying,
        channel,
        after.unwrap_or_default(),
        i64::from(most)
    );
    run!(pool, "find_dead_letters", query.fetch_all)
}

/// Entries in any state, with their history.
pub async fn read(pool: &Pool, messages: &[Uuid]) -> Result<Vec<OutboxEntry>, StoreError> {
    let query = sqlx::query_as!(
        OutboxEntry,
        r#"-- store::read_outbox
        SELECT message_id AS "message!", channel AS "channel!", coalesce(event.type, kind) AS "kind!",
               coalesce(outbox.job_id, event.job_id) AS job, created_at AS "created_at!", claims AS "claims!",
               failures AS "failures!", last_error_code, dead_lettered_at AS "dead_lettered_at: _", dead_reason_code,
               published_at AS "published_at: _",
               to_jsonb(ARRAY(SELECT jsonb_build_object('by', requeued_by, 'reason', reason, 'recorded_at', recorded_at, 'found', found)
                              FROM outbox_requeues AS replay WHERE replay.message_id = outbox.message_id ORDER BY id)) AS "replays!: _"
        FROM outbox JOIN outbox_claims USING (message_id) LEFT JOIN events AS event ON event.id = outbox.event_id
        WHERE message_id = ANY ($1) ORDER BY message_id"#,
        messages
    );
    run!(pool, "read_outbox", query.fetch_all)
}

/// Makes the dead letters among these entries ready to be sent again, and returns their ids.
pub async fn replay(pool: &Pool, messages: &[Uuid], by: &str, reason: &str) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::replay_dead_letters
        WITH dead AS (
            SELECT message_id, claims, failures, last_error_code, dead_lettered_at, dead_reason_code
            FROM outbox_claims WHERE message_id = ANY ($1) AND dead_lettered_at IS NOT NULL
            ORDER BY message_id FOR UPDATE),
        revived AS (
            UPDATE outbox_claims
            SET ready_at = clock_timestamp(), claims = 0, failures = 0, dead_lettered_at = NULL, dead_reason_code = NULL
            WHERE message_id IN (SELECT message_id FROM dead))
        INSERT INTO outbox_requeues (message_id, requeued_by, reason, found)
        SELECT message_id, $2, $3, to_jsonb(dead) - 'message_id' FROM dead
        RETURNING message_id",
        messages,
        by,
        reason
    );
    run!(pool, "replay_dead_letters", query.fetch_all)
}
