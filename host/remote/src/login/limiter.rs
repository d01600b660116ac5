//! Limits logins, so that a wrong password does not get an account locked.
//!
//! An account gets one login at a time, and everybody who waited for that login learns its result. After a refusal
//! they give up without asking the server. After a success they log in side by side, because the password is known to
//! work at that moment. An older success counts for nothing: the partner may have changed the password since.
//!
//! This module enforces the rule within one process. [`LoginTurns`] extends it to all hosts.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use tokio::time::Instant;
use uuid::Uuid;

use crate::account::handle::Account;
use crate::error::ConnectError;
use crate::session::Session;
use crate::transport::limits::SessionLimits;

/// Lets only one host at a time log in to an account.
pub trait LoginTurns: Send + Sync {
    /// Waits until no other host is logging in to the account. An error is the failure that this login would have had.
    fn take<'a>(
        &'a self,
        destination: Uuid,
        account: &'a Account,
    ) -> BoxFuture<'a, Result<Box<dyn LoginTurn>, ConnectError>>;
}

/// The lock (a "turn") that permits one login. Dropping it releases the lock without a result.
pub trait LoginTurn: Send {
    /// Releases the lock, and tells the other hosts why the login failed, if it did.
    fn end(self: Box<Self>, failure: Option<ConnectError>) -> BoxFuture<'static, ()>;
}

/// Knows on which mount a destination's directory belongs.
pub trait MountCheck: Send + Sync {
    /// Returns the result of opening a session, or says that the directory is unreachable because it has left its mount.
    fn check<'a>(
        &'a self,
        destination: Uuid,
        account: &'a Account,
        opened: Result<Session, ConnectError>,
    ) -> BoxFuture<'a, Result<Session, ConnectError>>;
}

/// Opens sessions, one login at a time for each account. Clones share their state.
#[derive(Clone, Default)]
pub struct LoginLimiter {
    /// The lock that is shared with other hosts. Without it, logins are limited within this process only.
    turns: Option<Arc<dyn LoginTurns>>,
    mounts: Option<Arc<dyn MountCheck>>,
    /// The latest login to each account, by user and server. Its lock is held during a login.
    latest: Arc<Mutex<HashMap<String, LatestLogin>>>,
}

type LatestLogin = Arc<tokio::sync::Mutex<Option<LoginResult>>>;

struct LoginResult {
    account: Account,
    ended: Instant,
    failure: Option<ConnectError>,
}

impl LoginLimiter {
    /// A limiter that also takes turns with the other hosts.
    pub fn across_hosts(turns: Arc<dyn LoginTurns>) -> Self {
        Self { turns: Some(turns), ..Self::default() }
    }

    /// The same limiter, which also refuses a directory that has left its mount.
    #[must_use]
    pub fn checking(self, mounts: Arc<dyn MountCheck>) -> Self {
        Self { mounts: Some(mounts), ..self }
    }

    /// Opens a new session for a destination.
    pub async fn connect(
        &self,
        destination: Uuid,
        account: &Account,
        limits: &SessionLimits,
    ) -> Result<Session, ConnectError> {
        // Directories and buckets have no account that failures could lock.
        let Some(login) = &account.facts().login else {
            let opened = Session::open(account, limits).await;
            return match &self.mounts {
                Some(mounts) => mounts.check(destination, account, opened).await,
                None => opened,
            };
        };
        let waiting_since = Instant::now();
        let latest = {
            let mut all = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(all.entry(format!("{}@{}", login.user, account.facts().server)).or_default())
        };
        let mut latest = latest.lock().await;
        if let Some(login) = latest.as_ref().filter(|login| login.ended > waiting_since && login.applies_to(account)) {
            let failure = login.failure.clone();
            drop(latest);
            return match failure {
                Some(error) => Err(self.share(destination, account, error).await),
                None => Session::open(account, limits).await,
            };
        }
        let result = self.connect_in_turn(destination, account, limits).await;
        *latest = Some(LoginResult {
            account: account.clone(),
            ended: Instant::now(),
            failure: result.as_ref().err().cloned(),
        });
        result
    }

    /// Records that this destination waits for the same credential as the one whose login has just failed.
    async fn share(&self, destination: Uuid, account: &Account, failure: ConnectError) -> ConnectError {
        // If `take` fails with the stored refusal, it has already recorded this destination.
        if matches!(failure, ConnectError::Credential { .. } | ConnectError::SecretMissing { .. })
            && let Some(turns) = &self.turns
            && let Ok(turn) = turns.take(destination, account).await
        {
            turn.end(Some(failure.clone())).await;
        }
        failure
    }

    async fn connect_in_turn(
        &self,
        destination: Uuid,
        account: &Account,
        limits: &SessionLimits,
    ) -> Result<Session, ConnectError> {
        let Some(turns) = &self.turns else { return Session::open(account, limits).await };
        let turn = turns.take(destination, account).await?;
        let result = Session::open(account, limits).await;
        turn.end(result.as_ref().err().cloned()).await;
        result
    }
}

impl LoginResult {
    /// True if a login with `account` would have ended in the same way. Destinations in different directories share a
    /// login, but not a failure that may be the directory's.
    fn applies_to(&self, account: &Account) -> bool {
        match self.failure {
            None | Some(ConnectError::Credential { .. } | ConnectError::Unreachable { .. }) => {
                self.account.facts().login == account.facts().login
            }
            Some(ConnectError::HostKey { .. } | ConnectError::SecretMissing { .. } | ConnectError::Protocol { .. }) => {
                self.account == *account
            }
        }
    }
}
