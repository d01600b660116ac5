//! What became of a dispatcher's write to an entry that it had claimed.

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// The answer to completing or failing an entry. Only `Applied` is this dispatcher's work.
#[must_use = "only `Applied` may be counted as this dispatcher's work"]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum OutboxAnswer {
    /// It committed.
    Applied,
    /// The lease has expired, and another dispatcher has claimed the entry since, or may claim it.
    StaleClaim,
    /// The entry was already published or dead-lettered. A caller that repeats its write after a lost reply also gets
    /// this.
    Terminal,
    /// The write matched nothing, although the row showed this claim afterwards. The row was being changed
    /// concurrently.
    ConcurrencyLost,
    /// There is no such entry.
    Missing,
}

impl OutboxAnswer {
    /// Every answer, so that each can be counted from zero.
    pub const ALL: [Self; 5] = [Self::Applied, Self::StaleClaim, Self::Terminal, Self::ConcurrencyLost, Self::Missing];

    /// A stable name for logs and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::StaleClaim => "stale_claim",
            Self::Terminal => "terminal",
            Self::ConcurrencyLost => "concurrency_lost",
            Self::Missing => "missing",
        }
    }
}

/// Finds out why a write matched nothing. This is a second statement, so the row may have changed in between.
pub(crate) async fn refused(pool: &Pool, message: Uuid, token: Option<Uuid>) -> Result<OutboxAnswer, StoreError> {
    let query = sqlx::query!(
        r#"-- store::outbox_answer
           SELECT finished_at IS NOT NULL OR dead_lettered_at IS NOT NULL AS "ended!",
                  coalesce(token = $2, false) AS "ours!"
           FROM outbox_claims WHERE message_id = $1"#,
        message,
        token
    );
    Ok(match run!(pool, "outbox_answer", query.fetch_optional)? {
        None => OutboxAnswer::Missing,
        Some(row) if row.ended => OutboxAnswer::Terminal,
        Some(row) if row.ours => OutboxAnswer::ConcurrencyLost,
        Some(_) => OutboxAnswer::StaleClaim,
    })
}
