//! Marks outbox entries as published once their messages were acknowledged. One statement updates `outbox` and
//! `outbox_claims`.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::outbox::outbox_answer::{OutboxAnswer, refused};

/// Completes entries that this dispatcher holds, and returns a result for each. A drain without claim leases has no token.
/// An expired lease does not matter until another dispatcher takes the entry over.
///
/// If the write is lost, the next dispatcher that claims the entry publishes it again, under the same message id.
pub async fn complete_outbox(
    pool: &Pool,
    messages: &[Uuid],
    token: Option<Uuid>,
) -> Result<Vec<OutboxAnswer>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::complete_outbox
        -- What has ended has no token: ck_outbox_claims_released.
        WITH finished AS (
            UPDATE outbox_claims
            SET finished_at = clock_timestamp(), owner = NULL, token = NULL, claimed_at = NULL, expires_at = NULL
            WHERE message_id = ANY ($1) AND (token = $2 OR num_nonnulls($2, finished_at, dead_lettered_at) = 0)
            RETURNING message_id, finished_at)
        UPDATE outbox
        SET published_at = finished.finished_at
        FROM finished
        WHERE outbox.message_id = finished.message_id
        RETURNING outbox.message_id",
        messages,
        token
    );
    let completed = run!(pool, "complete_outbox", query.fetch_all)?;
    let mut answers = Vec::new();
    for message in messages {
        answers.push(if completed.contains(message) {
            OutboxAnswer::Applied
        } else {
            refused(pool, *message, token).await?
        });
    }
    Ok(answers)
}
