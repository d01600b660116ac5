//! Gives up the claim on an entry whose publish failed or was not tried, so that it is tried again or becomes a dead
//! letter.

use std::time::Duration;

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::outbox::outbox_answer::{OutboxAnswer, refused};

/// Why an entry was not published, and what becomes of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setback {
    pub error_code: Option<String>,
    /// True if this counts as a failed publish. If false, the claim is not counted either.
    pub failed: bool,
    /// When it is ready again.
    pub after: Duration,
    /// It becomes a dead letter with this code.
    pub dead_reason: Option<&'static str>,
}

/// Gives up the claim on an entry. A drain without claim leases has no token.
pub async fn set_back_outbox(
    pool: &Pool,
    message: Uuid,
    token: Option<Uuid>,
    setback: &Setback,
) -> Result<OutboxAnswer, StoreError> {
    let query = sqlx::query!(
        "-- store::fail_outbox
        -- What has ended has no token: ck_outbox_claims_released.
        UPDATE outbox_claims
        SET failures = failures + $5::boolean::integer,
            claims = claims - (NOT $5 AND token IS NOT NULL)::integer,
            last_error_code = coalesce($3, last_error_code),
            ready_at = clock_timestamp() + make_interval(secs => $4),
            dead_reason_code = $6::text,
            dead_lettered_at = CASE WHEN $6 IS NOT NULL THEN clock_timestamp() END,
            owner = NULL, token = NULL, claimed_at = NULL, expires_at = NULL
        WHERE message_id = $1 AND (token = $2 OR num_nonnulls($2, finished_at, dead_lettered_at) = 0)",
        message,
        token,
        setback.error_code,
        setback.after.as_secs_f64(),
        setback.failed,
        setback.dead_reason
    );
    if run!(pool, "fail_outbox", query.execute)?.rows_affected() == 1 {
        return Ok(OutboxAnswer::Applied);
    }
    refused(pool, message, token).await
}
