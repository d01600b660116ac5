//! A dispatcher claims a page of the outbox under one lease.
//!
//! Entries that another dispatcher is claiming at this moment are skipped, and entries whose lease has expired are
//! taken over. Finished entries are not in the index, so they do not slow the claim down.

use std::time::Duration;

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// An entry that this dispatcher holds until the lease ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimedEntry {
    /// The message's id at the broker. It stays the same when the entry is tried again.
    pub message: Uuid,
    pub job: Uuid,
    /// The token of this claim, which every later write to the entry must present.
    pub token: Uuid,
    /// The number of claims so far, this one included. Unlike `failures`, it also rises when a dispatcher dies.
    pub claims: i32,
    /// Publishes that failed so far.
    pub failures: i32,
}

/// The channel of wake-ups.
pub const BROKER_CHANNEL: &str = "broker";

/// Claims up to `page` ready entries of a channel, the highest priority first. `token` must be new for each call. The
/// entries of a webhook have the nil id as their job.
///
/// If the reply is lost, the entries become ready again when the lease ends.
pub async fn claim_outbox(
    pool: &Pool,
    channel: &str,
    owner: &str,
    token: Uuid,
    page: u32,
    lease: Duration,
) -> Result<Vec<ClaimedEntry>, StoreError> {
    const ACT: &str = "claim_outbox";
    let mut connection = pool.acquire(ACT).await?;
    let rows =
        sqlx::query_file!("src/outbox/claim_outbox.sql", owner, token, i64::from(page), lease.as_secs_f64(), channel)
            .fetch_all(&mut *connection)
            .await
            .map_err(|error| StoreError::sort(ACT, error))?;
    let entries = rows.into_iter().map(|row| ClaimedEntry {
        message: row.message_id,
        job: row.job_id.unwrap_or_default(),
        token,
        claims: row.claims,
        failures: row.failures,
    });
    Ok(entries.collect())
}

/// Ready entries for a drain without claim leases. Nothing keeps another drain from them, and their token is nil.
pub async fn select_outbox(pool: &Pool, channel: &str, page: u32) -> Result<Vec<ClaimedEntry>, StoreError> {
    let query = sqlx::query_as!(
        ClaimedEntry,
        r#"-- store::select_outbox
        SELECT message_id AS message, coalesce(job_id, $3) AS "job!", $3 AS "token!", claims, failures
        FROM outbox_claims JOIN outbox USING (message_id)
        WHERE channel = $1 AND finished_at IS NULL AND dead_lettered_at IS NULL AND ready_at <= (SELECT clock_timestamp())
        ORDER BY priority DESC, ready_at, message_id LIMIT $2"#,
        channel,
        i64::from(page),
        Uuid::nil()
    );
    run!(pool, "select_outbox", query.fetch_all)
}
