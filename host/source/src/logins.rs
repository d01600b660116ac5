//! Makes concurrent builds try unconfirmed database credentials one at a time, so that a wrong password does not lock the
//! account.
//!
//! This covers only the short time until the refusal is recorded in Waybill's database. That record then stops all
//! destinations which share the credentials.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::SourceError;
use crate::driver::Settings;

/// How long the result of one login attempt also applies to other builds. It is also the longest that a build waits to try.
const MOMENT: Duration = Duration::from_secs(3);

struct Login {
    ended: Instant,
    /// The server's address and its message, if it has refused the login.
    refusal: Option<(String, String)>,
}

type Latest = Arc<tokio::sync::Mutex<Option<Login>>>;

static BY_URL: Mutex<BTreeMap<String, Latest>> = Mutex::new(BTreeMap::new());

fn latest_at(url: &str) -> Latest {
    let mut all = BY_URL.lock().unwrap_or_else(PoisonError::into_inner);
    all.retain(|_, one| {
        Arc::strong_count(one) > 1 || one.try_lock().is_ok_and(|last| last.as_ref().is_some_and(is_recent))
    });
    Arc::clone(all.entry(url.to_owned()).or_default())
}

fn is_recent(login: &Login) -> bool {
    login.ended.elapsed() < MOMENT
}

pub(crate) async fn in_turn<T>(
    query: &str,
    url: &str,
    settings: &Settings,
    login: impl Future<Output = Result<T, SourceError>>,
) -> Result<T, SourceError> {
    // Only a build has a spool. A check always asks the server, and its result counts for the builds after it.
    let (latest, is_build) = (latest_at(url), settings.spool.is_some());
    let mut turn = tokio::time::timeout(if is_build { MOMENT } else { Duration::ZERO }, latest.lock()).await.ok();
    match turn
        .as_ref()
        .and_then(|last| last.as_ref())
        .filter(|last| is_build && is_recent(last))
        .map(|last| last.refusal.clone())
    {
        Some(Some((at, why))) => return Err(SourceError::Login { query: query.to_owned(), at, why }),
        Some(None) => turn = None,
        None => {}
    }
    let result = login.await;
    if let Some(mut last) = turn {
        let refusal =
            if let Err(SourceError::Login { at, why, .. }) = &result { Some((at.clone(), why.clone())) } else { None };
        *last = Some(Login { ended: Instant::now(), refusal });
    }
    result
}
