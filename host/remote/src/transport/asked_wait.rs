//! The times until which servers have asked us to wait, with `Retry-After`.
//!
//! All sessions of this process share them, whatever they are for. Other hosts learn of a wait through the database.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use hyper::header::{DATE, RETRY_AFTER};
use hyper::{HeaderMap, Response};
use tokio::time::Instant;

/// The longest wait for an attempt that is already authorized to send (cutoff 2), and so cannot return to the queue.
pub(crate) const LONGEST_WAIT_IN_ATTEMPT: Duration = Duration::from_mins(2);
/// Any request waits for up to this long rather than fail.
pub(crate) const SHORT_WAIT: Duration = Duration::from_secs(3);
/// A longer wait is taken for a mistake, and the server is asked again after this time.
const LONGEST_WAIT: Duration = Duration::from_hours(24);

pub(crate) const ASKED_TO_WAIT: &str = "it has asked us to wait";

static WAITS: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

/// A handle to the wait of one account at a server. The text identifies the account.
pub(crate) struct AskedWait(pub String);

impl AskedWait {
    pub fn note<B>(&self, response: &Response<B>) {
        if matches!(response.status().as_u16(), 403 | 408 | 429 | 500..)
            && let Some(wait) = retry_after(response.headers())
        {
            let until = Instant::now() + wait.min(LONGEST_WAIT);
            let mut waits = WAITS.lock().unwrap_or_else(PoisonError::into_inner);
            waits.entry(self.0.clone()).and_modify(|known| *known = until.max(*known)).or_insert(until);
        }
    }

    pub fn left(&self) -> Option<Duration> {
        WAITS.lock().unwrap_or_else(PoisonError::into_inner).get(&self.0)?.checked_duration_since(Instant::now())
    }

    /// Waits as the server has asked. If that would take longer than `most`, the error says so at once.
    pub async fn obey(&self, most: Duration) -> Result<(), String> {
        let began = Instant::now();
        while let Some(left) = self.left() {
            if began.elapsed() + left > most {
                return Err(format!("{ASKED_TO_WAIT} for another {} s", left.as_secs() + 1));
            }
            tokio::time::sleep(left).await;
        }
        Ok(())
    }
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    if let Ok(seconds) = text(RETRY_AFTER)?.trim().parse() {
        return Duration::try_from_secs_f64(seconds).ok();
    }
    #[expect(clippy::disallowed_methods, reason = "a server that does not tell its time is taken to have ours")]
    let now = date(DATE).unwrap_or_else(SystemTime::now);
    date(RETRY_AFTER)?.duration_since(now).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_asked_wait_is_no_reason_to_check_the_network() {
        let error = crate::ConnectError::Unreachable { server: "shop".into(), why: ASKED_TO_WAIT.into() };
        assert_eq!(error.to_string(), "shop is not being contacted for now: it has asked us to wait");
    }

    #[test]
    fn a_wait_is_in_seconds_or_until_a_time_by_the_servers_clock() {
        for (text, seconds) in [
            ("60", Some(60)),
            ("2.0", Some(2)),
            ("Wed, 30 Dec 2026 12:01:30 GMT", Some(90)),
            ("Wed, 30 Dec 2026 11:00:00 GMT", None),
            ("-1", None),
            ("soon", None),
        ] {
            let headers = [(RETRY_AFTER, text), (DATE, "Wed, 30 Dec 2026 12:00:00 GMT")]
                .into_iter()
                .map(|(name, value)| (name, value.parse().unwrap()))
                .collect();
            assert_eq!(retry_after(&headers), seconds.map(Duration::from_secs), "{text}");
        }
    }
}
