//! Keeps a destination's sessions open for its next jobs, so that the number of logins follows concurrency and not the
//! number of jobs.
//!
//! A checkout removes the session from the cache, so two attempts never share one. A session is kept only if it is
//! usable and has no clone and no running request. It is reused only while a new session would be equivalent: the
//! account is unchanged, the server's key is still trusted, and the directory still leads to the same folder. Other
//! changes, such as a new password or permission, take effect when the session reaches its maximum age.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::account::handle::Account;
use crate::error::ConnectError;
use crate::login::limiter::LoginLimiter;
use crate::session::Session;
use crate::transport::limits::SessionLimits;

/// How long a kept session may take to reply to a ping. Opening a new one costs about as much.
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// How long every session but a destination's latest is kept. Servers limit an account's sessions, and other hosts need
/// some too.
const SPARE_IDLE_TIME: Duration = Duration::from_secs(3);
/// Under a backlog, a session that has just served a job is pinged only this often.
const PING_EVERY: Duration = Duration::from_secs(1);
const JUST_SERVED: Duration = Duration::from_millis(250);
/// A session gets no further job once it is this many idle times old: ten minutes by default.
const MAX_AGE_IN_IDLE_TIMES: u32 = 10;

/// The open sessions that no attempt is using, by destination. Clones share their state.
#[derive(Clone)]
pub struct SessionCache {
    inner: Arc<Inner>,
}

struct Inner {
    limits: SessionLimits,
    idle: Duration,
    logins: LoginLimiter,
    kept: Mutex<HashMap<Uuid, Vec<IdleSession>>>,
    /// One lock for each destination, held while its server is being checked.
    checking: Mutex<HashMap<Uuid, Arc<tokio::sync::Mutex<()>>>>,
}

struct IdleSession {
    session: Session,
    since: Instant,
    _timer: AbortOnDropHandle<()>,
}

impl SessionCache {
    /// A cache whose logins are limited within this process only. `idle` is how long an unused session is kept.
    pub fn new(limits: SessionLimits, idle: Duration) -> Self {
        Self::with_logins(limits, idle, LoginLimiter::default())
    }

    /// A cache that opens its sessions through `logins`.
    pub fn with_logins(limits: SessionLimits, idle: Duration, logins: LoginLimiter) -> Self {
        Self { inner: Arc::new(Inner { limits, idle, logins, kept: Mutex::default(), checking: Mutex::default() }) }
    }

    /// How long an unused session is kept.
    pub fn idle_time(&self) -> Duration {
        self.inner.idle
    }

    /// Returns a session for the caller alone: the latest kept one if it still fits the account and replies, or else a
    /// new one.
    pub async fn checkout(&self, destination: Uuid, account: &Account) -> Result<Session, ConnectError> {
        self.take(destination, account, Duration::ZERO).await
    }

    /// Like [`Self::checkout`], for a job of this age. A recent ping counts for all jobs that were waiting then.
    pub async fn checkout_for_job(
        &self,
        destination: Uuid,
        account: &Account,
        age: Duration,
    ) -> Result<Session, ConnectError> {
        self.take(destination, account, age.min(PING_EVERY)).await
    }

    async fn take(&self, destination: Uuid, account: &Account, ping_every: Duration) -> Result<Session, ConnectError> {
        let kept = self.inner.kept().get_mut(&destination).and_then(Vec::pop);
        if let Some(mut kept) = kept {
            let fits = kept.session.still_fits(account, self.inner.idle.saturating_mul(MAX_AGE_IN_IDLE_TIMES))
                && kept.since.elapsed() < self.inner.idle
                && kept.session.is_usable();
            let was_pinged = kept.session.pinged.is_some_and(|at| at.elapsed() < ping_every);
            if fits && was_pinged && kept.since.elapsed() < JUST_SERVED {
                return Ok(kept.session);
            }
            if fits
                && tokio::time::timeout(PING_TIMEOUT, kept.session.transport.ping())
                    .await
                    .is_ok_and(|reply| reply.is_ok())
            {
                kept.session.pinged = Some(Instant::now());
                return Ok(kept.session);
            }
            kept.session.close().await;
            // The destination's other sessions are older, so they are not tried.
            self.close_destination(destination).await;
        }
        self.inner.logins.connect(destination, account, &self.inner.limits).await
    }

    /// Waits until no other attempt of this process is checking the destination's server. A caller that had to wait can
    /// then use the recorded result of the earlier check.
    pub async fn turn_to_check(&self, destination: Uuid) -> OwnedMutexGuard<()> {
        let turn = {
            let mut checking = self.inner.checking.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(checking.entry(destination).or_default())
        };
        turn.lock_owned().await
    }

    /// Keeps the session for the destination's next job, or closes it.
    pub async fn give_back(&self, destination: Uuid, mut session: Session) {
        session.given_back = Some(Instant::now());
        self.put_back(destination, session).await;
    }

    /// Keeps the session only for as long as it would have been kept without this checkout. A new one is closed.
    ///
    /// When a server refuses a login, other hosts tell from the latest jobs whether a kept session may be the reason.
    /// So any other work must not make a session last longer.
    pub async fn put_back(&self, destination: Uuid, session: Session) {
        let Some(since) = session.given_back.filter(|_| session.is_usable() && session.is_sole()) else {
            return session.close().await;
        };
        let mut kept = self.inner.kept();
        let timer = tokio::spawn(expire(Arc::downgrade(&self.inner), destination, since, self.inner.idle));
        kept.entry(destination).or_default().push(IdleSession {
            session,
            since,
            _timer: AbortOnDropHandle::new(timer),
        });
    }

    /// Closes the sessions that are kept for a destination.
    pub async fn close_destination(&self, destination: Uuid) {
        let kept = self.inner.kept().remove(&destination);
        for kept in kept.unwrap_or_default() {
            kept.session.close().await;
        }
    }

    /// Closes every kept session, when the process ends.
    pub async fn close(&self) {
        let kept: Vec<IdleSession> = self.inner.kept().drain().flat_map(|(_, kept)| kept).collect();
        futures::future::join_all(kept.iter().map(|kept| kept.session.close())).await;
    }
}

impl Inner {
    /// Every change leaves the map consistent, so a poisoned lock is still usable.
    fn kept(&self) -> MutexGuard<'_, HashMap<Uuid, Vec<IdleSession>>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Closes the session that was given back at `since`: after `SPARE_IDLE_TIME` if a newer one is kept, and otherwise
/// after `idle`.
async fn expire(inner: Weak<Inner>, destination: Uuid, since: Instant, idle: Duration) {
    loop {
        tokio::time::sleep(SPARE_IDLE_TIME.min(idle.saturating_sub(since.elapsed()))).await;
        let Some(inner) = inner.upgrade() else { return };
        let expired = inner.kept().get_mut(&destination).and_then(|kept| {
            let at = kept.iter().position(|one| one.since == since)?;
            (at + 1 < kept.len() || since.elapsed() >= idle).then(|| kept.remove(at))
        });
        if let Some(expired) = expired {
            return expired.session.close().await;
        }
    }
}
