//! Notifications that something may be ready. They are only hints: listeners also poll, so a lost hint only costs time.
//!
//! A creation or a cutoff never sends a hint, because NOTIFY serialises the commits of all who use it. A listener
//! starts to listen before it polls, so that it misses nothing in between.

use sqlx::postgres::PgListener;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// The notification channel on which workers listen. A payload is the id of a destination.
pub const WORKER_HINTS: &str = "waybill_wakeups";
const DISPATCHER_HINTS: &str = "waybill_outbox";

/// Tells listening dispatchers that the outbox has something new.
pub async fn hint_outbox(pool: &Pool) -> Result<(), StoreError> {
    send_hint(pool, DISPATCHER_HINTS, "").await
}

/// Notifies the listeners of a channel.
pub async fn send_hint(pool: &Pool, channel: &str, payload: &str) -> Result<(), StoreError> {
    const ACT: &str = "hint_wakeup";
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query!(
        r#"-- store::hint_wakeup
           SELECT pg_notify($1, $2) IS NOT NULL AS "sent!""#,
        channel,
        payload
    )
    .fetch_one(&mut *connection)
    .await
    .map(drop)
    .map_err(|error| StoreError::sort(ACT, error))
}

/// Listens on a connection of its own, which reconnects by itself.
pub struct WakeupHints {
    pool: Pool,
    channel: &'static str,
    /// `None` after the connection was lost.
    listener: Option<PgListener>,
}

/// One hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WakeupHint {
    For(Uuid),
    /// The connection was lost for a while, and hints may have been lost with it. Poll for every destination.
    Missed,
}

/// Starts to listen for a worker's hints. Poll once afterwards.
pub async fn listen_wakeups(pool: &Pool) -> Result<WakeupHints, StoreError> {
    listen(pool, WORKER_HINTS).await
}

/// Starts to listen for a dispatcher's hints, which name no destination. Poll once afterwards.
pub async fn listen_outbox(pool: &Pool) -> Result<WakeupHints, StoreError> {
    listen(pool, DISPATCHER_HINTS).await
}

async fn listen(pool: &Pool, channel: &'static str) -> Result<WakeupHints, StoreError> {
    Ok(WakeupHints { pool: pool.clone(), channel, listener: Some(connect(pool, channel).await?) })
}

async fn connect(pool: &Pool, channel: &str) -> Result<PgListener, StoreError> {
    const ACT: &str = "listen_wakeups";
    let mut listener = pool.listener().await.map_err(|error| StoreError::never_sent(ACT, error))?;
    listener.listen(channel).await.map_err(|error| StoreError::sort(ACT, error))?;
    Ok(listener)
}

impl WakeupHints {
    /// Waits for a hint. May be dropped and called again.
    pub async fn wait(&mut self) -> Result<WakeupHint, StoreError> {
        if let Some(listener) = &mut self.listener {
            let received = listener.try_recv().await;
            if let Ok(Some(notification)) = &received {
                return Ok(notification.payload().parse().map_or(WakeupHint::Missed, WakeupHint::For));
            }
            self.listener = None;
            received.map_err(|error| StoreError::sort("wait_for_hint", error))?;
        }
        self.listener = Some(connect(&self.pool, self.channel).await?);
        Ok(WakeupHint::Missed)
    }
}
