//! Whether a build ran out of time because its database fell silent, which is no fault of the plugin or the job.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Since when a call waits for its database. It outlasts the call.
#[derive(Clone, Default)]
pub(crate) struct SourceWait(Arc<Mutex<Option<Instant>>>);

impl SourceWait {
    pub async fn during<T>(&self, answer: impl Future<Output = T>) -> T {
        *self.since() = Some(Instant::now());
        let answer = answer.await;
        *self.since() = None;
        answer
    }

    /// How long the database has been silent, if that is much for a call with this time limit.
    pub fn silence(&self, limit: Duration) -> Option<Duration> {
        self.since().map(|since| since.elapsed()).filter(|silence| *silence > limit / 4)
    }

    fn since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
