//! Slots at a server that limits its sessions. A claim takes the slot for its attempt. Looks and server checks queue
//! for one.

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

const LEASE: Duration = Duration::from_secs(30);
const ASK_AGAIN: Duration = Duration::from_millis(250);
/// A server needs a moment to notice that a session has ended.
const AFTER_CLOSE: Duration = Duration::from_millis(200);
/// How long other attempts get to show that their login succeeded.
const OTHERS_WITHIN: Duration = Duration::from_secs(5);

/// The right to one session. It is renewed while this lives, and given back when this is dropped: close the session first.
pub struct SessionSlot {
    pool: Pool,
    holder: Uuid,
    renewals: Option<AbortOnDropHandle<()>>,
}

impl SessionSlot {
    /// Keeps the slot that this holder has taken.
    pub fn keep(pool: &Pool, destination: Uuid, holder: Uuid, lease: Duration) -> Self {
        let own = pool.clone();
        let renewals = tokio::spawn(async move {
            loop {
                tokio::time::sleep(lease / 3).await;
                if let Err(error) = take(&own, destination, holder, lease).await {
                    tracing::warn!(%destination, %error, "a session's slot was not renewed");
                }
            }
        });
        Self { pool: pool.clone(), holder, renewals: Some(AbortOnDropHandle::new(renewals)) }
    }

    /// Waits for a turn, ahead of all later claims. `None`: it did not come in time.
    pub async fn wait(pool: &Pool, destination: Uuid, within: Duration) -> Result<Option<Self>, StoreError> {
        let (holder, began) = (Uuid::new_v4(), Instant::now());
        let Some(mut admitted) = take(pool, destination, holder, LEASE).await? else {
            return Ok(Some(Self { pool: pool.clone(), holder, renewals: None }));
        };
        let slot = Self::keep(pool, destination, holder, LEASE);
        while !admitted && began.elapsed() < within {
            tokio::time::sleep(ASK_AGAIN).await;
            admitted = take(pool, destination, holder, LEASE).await?.unwrap_or(true);
        }
        Ok(admitted.then_some(slot))
    }

    /// True if the server limits its sessions, so that none may be kept after the slot is given back.
    pub fn is_limited(&self) -> bool {
        self.renewals.is_some()
    }

    /// Gives the slot back, and waits until that has committed.
    pub async fn release(mut self) {
        if self.renewals.take().is_some() {
            release(self.pool.clone(), self.holder).await;
        }
    }
}

impl Drop for SessionSlot {
    fn drop(&mut self) {
        if self.renewals.take().is_some() {
            self.pool.writes().spawn(release(self.pool.clone(), self.holder));
        }
    }
}

/// A login that the partner's server has just refused.
pub struct RefusedLogin<'a> {
    pub destination: Uuid,
    /// The job and its worker, unless it was a look.
    pub attempt: Option<(Uuid, &'a str)>,
    /// No later than the login.
    pub began: Instant,
    /// How long workers keep an unused session.
    pub idle: Duration,
}

/// True if another of our sessions with that account may be the reason. The endpoint then gets one session at a time.
pub async fn blame_other_session(pool: &Pool, login: &RefusedLogin<'_>) -> Result<bool, StoreError> {
    let ((job, worker), asked) = (login.attempt.unzip(), Instant::now());
    loop {
        let query = sqlx::query_scalar!(
            "-- store::blame_other_session
            SELECT blame_other_session($1, $2, $3, $4, $5)",
            login.destination,
            job,
            worker,
            login.began.elapsed().as_secs_f64(),
            login.idle.as_secs_f64()
        );
        match run!(pool, "blame_other_session", query.fetch_one)? {
            None if asked.elapsed() < OTHERS_WITHIN => tokio::time::sleep(ASK_AGAIN).await,
            None | Some(false) => return Ok(false),
            Some(true) => {
                tracing::warn!(destination = %login.destination, "the server refused a login while we had another session; it gets one at a time for a day (set `endpoint_sessions` in its rules)");
                return Ok(true);
            }
        }
    }
}

async fn take(pool: &Pool, destination: Uuid, holder: Uuid, lease: Duration) -> Result<Option<bool>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::take_session_slot
        SELECT take_session_slot($1, $2, $3, true)",
        destination,
        holder,
        lease.as_secs_f64()
    );
    run!(pool, "take_session_slot", query.fetch_one)
}

async fn release(pool: Pool, holder: Uuid) {
    tokio::time::sleep(AFTER_CLOSE).await;
    let query = sqlx::query!(
        "-- store::release_session_slot
        DELETE FROM session_slots WHERE holder = $1",
        holder
    );
    if let Err(error) = async { run!(pool, "release_session_slot", query.execute) }.await {
        tracing::warn!(%error, "a session's slot stays taken until it expires");
    }
}
