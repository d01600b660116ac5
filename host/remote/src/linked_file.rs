//! Briefly caches the file's metadata that a server returned together with its reply to the hard link that published
//! it.
//!
//! Asking again at once would prove nothing new, so the plugin's report and the read-back start from this entry. The
//! observation after the read-back always makes a new request.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use waybill_rules::job::facts::Entry;

/// How long the entry stays valid. That is enough to record the publish and remove the temporary name, even at a
/// distant server.
const FRESH_FOR: Duration = Duration::from_secs(1);

/// The cached entry, with the time at which it was seen. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct LinkedFile(Arc<Mutex<Option<(Entry, Instant)>>>);

impl LinkedFile {
    /// Returns `None` if the server returned no entry, or if the entry is out of date.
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
