//! Keeps a destination's sessions open for its next jobs, so that logins follow concurrency and not jobs.
//!
//! A kept session belongs to nobody: taking it out removes it, so that two attempts never share one. It is kept only
//! if it is usable and no clone or request of it is alive. It is used again only while a new session would be the same: the
//! account is unchanged, the server's key is still trusted, and the directory still leads to the same folder. What else may
//! have changed, such as a password or a right, shows when the session reaches its greatest age.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::endpoint::Endpoint;
use super::error::ConnectError;
use super::limits::SessionLimits;
use super::session::Session;
use crate::access::Account;
use crate::logins::Logins;

/// How long a kept session may take to show that it lives; a new one costs about as much.
const PROOF_OF_LIFE: Duration = Duration::from_secs(5);
/// For all but a destination's latest session. Servers allow an account only so many, which other hosts need too.
const SPARE_FOR: Duration = Duration::from_secs(3);
/// A session gets no further job once it is this many idle times old: ten minutes by default.
const GREATEST_AGE_IN_IDLE_TIMES: u32 = 10;

#[derive(Clone)]
pub struct Sessions {
    shared: Arc<Shared>,
}

struct Shared {
    limits: SessionLimits,
    idle: Duration,
    logins: Logins,
    kept: Mutex<HashMap<Uuid, Vec<Kept>>>,
    /// Whose server is being checked.
    checking: Mutex<HashMap<Uuid, Arc<tokio::sync::Mutex<()>>>>,
}

struct Kept {
    session: Session,
    endpoint: Endpoint,
    since: Instant,
    _timer: AbortOnDropHandle<()>,
}

impl Sessions {
    /// `idle` is how long an unused session is kept.
    pub fn new(limits: SessionLimits, idle: Duration) -> Self {
        sessions_with_logins(limits, idle, Logins::default())
    }

    /// A session that nobody else has: the kept one if it lives and the endpoint has not changed, else a new one.
    pub async fn checkout(&self, destination: Uuid, endpoint: &Endpoint) -> Result<Session, ConnectError> {
        checkout(self, destination, &Account::plain(endpoint)).await
    }

    /// A turn to check a destination's server. Whoever waits for it finds what the one before kept.
    pub async fn turn_to_check(&self, destination: Uuid) -> OwnedMutexGuard<()> {
        let turn = {
            let mut checking = self.shared.checking.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(checking.entry(destination).or_default())
        };
        turn.lock_owned().await
    }

    /// Keeps the session for the destination's next job, or closes it.
    pub async fn give_back(&self, destination: Uuid, endpoint: &Endpoint, session: Session) {
        if !session.is_usable() || !session.is_sole() {
            session.close().await;
            return;
        }
        let (since, mut kept) = (Instant::now(), self.kept());
        let timer = tokio::spawn(expire(Arc::downgrade(&self.shared), destination, since, self.shared.idle));
        kept.entry(destination).or_default().push(Kept {
            session,
            endpoint: endpoint.clone(),
            since,
            _timer: AbortOnDropHandle::new(timer),
        });
    }

    /// Closes every kept session, for the end of the process.
    pub async fn close(&self) {
        let kept: Vec<Kept> = self.kept().drain().flat_map(|(_, kept)| kept).collect();
        futures::future::join_all(kept.iter().map(|kept| kept.session.close())).await;
    }

    fn kept(&self) -> MutexGuard<'_, HashMap<Uuid, Vec<Kept>>> {
        self.shared.kept()
    }
}

impl Shared {
    /// The map is whole after every single change, so a panic elsewhere leaves it usable.
    fn kept(&self) -> MutexGuard<'_, HashMap<Uuid, Vec<Kept>>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sessions that are opened through these logins.
pub fn sessions_with_logins(limits: SessionLimits, idle: Duration, logins: Logins) -> Sessions {
    Sessions { shared: Arc::new(Shared { limits, idle, logins, kept: Mutex::default(), checking: Mutex::default() }) }
}

/// Closes the session that is kept for a destination, if there is one.
pub async fn close_kept_session(sessions: &Sessions, destination: Uuid) {
    let kept = sessions.kept().remove(&destination);
    for kept in kept.unwrap_or_default() {
        kept.session.close().await;
    }
}

/// How long an unused session is kept.
pub fn session_idle_time(sessions: &Sessions) -> Duration {
    sessions.shared.idle
}

/// The kept session if it still answers, or a new one.
pub async fn checkout(sessions: &Sessions, destination: Uuid, account: &Account) -> Result<Session, ConnectError> {
    let kept = sessions.kept().get_mut(&destination).and_then(Vec::pop);
    if let Some(kept) = kept {
        let fits = kept.endpoint == account.endpoint
            && kept.session.still_fits(account)
            && kept.session.age() < sessions.shared.idle.saturating_mul(GREATEST_AGE_IN_IDLE_TIMES)
            && kept.since.elapsed() < sessions.shared.idle
            && kept.session.is_usable();
        if fits && tokio::time::timeout(PROOF_OF_LIFE, kept.session.ping()).await.is_ok_and(|answer| answer.is_ok()) {
            return Ok(kept.session);
        }
        kept.session.close().await;
        // The others are older.
        close_kept_session(sessions, destination).await;
    }
    sessions.shared.logins.connect(destination, account, &sessions.shared.limits).await
}

/// Closes the session that was given back at `since`, once it is spare or has been idle for too long.
async fn expire(shared: Weak<Shared>, destination: Uuid, since: Instant, idle: Duration) {
    loop {
        tokio::time::sleep(SPARE_FOR.min(idle.saturating_sub(since.elapsed()))).await;
        let Some(shared) = shared.upgrade() else { return };
        let expired = shared.kept().get_mut(&destination).and_then(|kept| {
            let at = kept.iter().position(|one| one.since == since)?;
            (at + 1 < kept.len() || since.elapsed() >= idle).then(|| kept.remove(at))
        });
        if let Some(expired) = expired {
            return expired.session.close().await;
        }
    }
}
