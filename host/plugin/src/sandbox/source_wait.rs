//! Detects that a build timed out because its database stopped replying, which is not the plugin's or the job's fault.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The time at which a call began to wait for its database. It can still be read after the call is dropped.
#[derive(Clone, Default)]
pub(crate) struct SourceWait(Arc<Mutex<Option<Instant>>>);

impl SourceWait {
    pub async fn during<T>(&self, answer: impl Future<Output = T>) -> T {
        *self.since() = Some(Instant::now());
        let answer = answer.await;
        *self.since() = None;
        answer
    }

    /// How long the database has been silent, if that is more than a quarter of the call's time limit.
    pub fn silence(&self, limit: Duration) -> Option<Duration> {
        self.since().map(|since| since.elapsed()).filter(|silence| *silence > limit / 4)
    }

    fn since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
