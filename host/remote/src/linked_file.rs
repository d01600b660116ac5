//! What a server has shown under the final name together with its reply to the link. Asking again at once would prove
//! nothing new, so the plugin's report and the read-back begin from it. The observation after the read-back is always new.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use waybill_rules::job::facts::Entry;

/// It covers the recording of the publish and the removal of the temporary name, also at a distant server.
const FRESH_FOR: Duration = Duration::from_secs(1);

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct LinkedFile(Arc<Mutex<Option<(Entry, Instant)>>>);

impl LinkedFile {
    /// Returns `None` if nothing was shown, or if that is no longer the latest news.
    pub fn entry(&self) -> Option<Entry> {
        self.state().as_ref().filter(|(_, at)| at.elapsed() < FRESH_FOR).map(|(entry, _)| entry.clone())
    }

    pub(crate) fn remember(&self, entry: Entry) {
        *self.state() = Some((entry, Instant::now()));
    }

    pub(crate) fn forget(&self) {
        *self.state() = None;
    }

    fn state(&self) -> MutexGuard<'_, Option<(Entry, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
