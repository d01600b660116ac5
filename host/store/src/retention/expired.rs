//! Purges events, idempotency keys and sessions, which expire by age.

use std::time::Duration;

use super::owner::{OwnerSession, sort};
use crate::database::error::StoreError;

#[derive(Debug, Clone, Copy)]
pub enum Expiring {
    /// Events of the event stream, with their webhooks' outbox rows. `job.contradicted` events are kept, and so are
    /// events that a webhook has not received yet.
    Events,
    IdempotencyKeys,
    /// Console sessions and sign-in links that have expired.
    Sessions,
}

/// Removes up to `most` rows that are older than `age`, and returns how many it removed.
pub async fn purge_expired(
    session: &mut OwnerSession,
    what: Expiring,
    age: Duration,
    most: u16,
) -> Result<u64, StoreError> {
    let (age, most) = (age.as_secs_f64(), i64::from(most));
    let query = match what {
        Expiring::Events => sqlx::query!(
            "-- store::purge_events
            WITH old AS (
                SELECT id, position FROM events
                WHERE recorded_at < clock_timestamp() - make_interval(secs => $1) AND type <> 'job.contradicted'
                  AND NOT EXISTS (SELECT FROM outbox JOIN outbox_claims USING (message_id)
                                  JOIN webhooks ON channel = webhooks.kind || ':' || name AND types <> '{}'
                                  WHERE event_id = events.id AND published_at IS NULL)
                  -- Nobody gives out positions meanwhile.
                  AND (SELECT only_row FROM event_stream FOR UPDATE)
                ORDER BY id LIMIT $2 FOR UPDATE),
            message AS (DELETE FROM outbox WHERE event_id IN (SELECT id FROM old) RETURNING message_id),
            claim AS (DELETE FROM outbox_claims WHERE message_id IN (TABLE message)),
            replay AS (DELETE FROM outbox_requeues WHERE message_id IN (TABLE message)),
            -- Every reader has missed an event that leaves without a position.
            noted AS (
                UPDATE event_stream
                SET purged_through = greatest(purged_through, CASE WHEN unread THEN last_position + 1 ELSE highest END),
                    last_position = last_position + unread::integer
                FROM (SELECT max(position) AS highest, count(*) > count(position) AS unread FROM old) AS gone)
            DELETE FROM events WHERE id IN (SELECT id FROM old)",
            age, most
        ),
        Expiring::IdempotencyKeys => sqlx::query!(
            "-- store::purge_idempotency_keys
            DELETE FROM idempotency_keys WHERE (tenant_id, key) IN (
                SELECT tenant_id, key FROM idempotency_keys
                WHERE started_at < (SELECT clock_timestamp() - make_interval(secs => $1)) LIMIT $2)",
            age, most
        ),
        Expiring::Sessions => sqlx::query!(
            "-- store::purge_sessions
            DELETE FROM api_tokens WHERE id IN (
                SELECT id FROM api_tokens WHERE kind <> 'token' AND expires_at < clock_timestamp() - make_interval(secs => $1) LIMIT $2)",
            age, most
        ),
    };
    Ok(query.execute(&mut session.0).await.map_err(sort)?.rows_affected())
}
