//! The stop watcher polls the database for stop requests, in one statement for all attempts of a host.
//!
//! It only makes a stop fast. Cutoff 2 is what guarantees it, so a failed poll does no harm.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use uuid::Uuid;
use waybill_attempt::{StopReason, StopSignal};

/// Returns those of the given attempts that have a recorded stop request.
pub type StopRequestQuery = Arc<dyn Fn(Vec<Uuid>) -> BoxFuture<'static, Vec<Uuid>> + Send + Sync>;

/// Passes stop requests on to the attempts of a host.
#[derive(Clone, Default)]
pub struct StopWatcher {
    watched: Arc<Mutex<HashMap<Uuid, StopSignal>>>,
}

/// Keeps one attempt watched until it is dropped.
pub struct WatchGuard {
    attempt: Uuid,
    watcher: StopWatcher,
}

impl StopWatcher {
    /// Starts polling in a task that ends when the last clone of the watcher is dropped.
    pub fn start(query: StopRequestQuery, every: Duration) -> Self {
        let watcher = Self::default();
        let watched = Arc::downgrade(&watcher.watched);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(every).await;
                let Some(watched) = watched.upgrade() else { return };
                let watcher = Self { watched };
                watcher.poll(&query).await;
            }
        });
        watcher
    }

    /// Signals `stop` if a stop request is recorded for the attempt before the guard is dropped.
    pub fn watch(&self, attempt: Uuid, stop: StopSignal) -> WatchGuard {
        self.watched().insert(attempt, stop);
        WatchGuard { attempt, watcher: self.clone() }
    }

    async fn poll(&self, query: &StopRequestQuery) {
        let attempts: Vec<Uuid> = self.watched().keys().copied().collect();
        if attempts.is_empty() {
            return;
        }
        for attempt in query(attempts).await {
            if let Some(stop) = self.watched().get(&attempt) {
                stop.signal(StopReason::Requested);
            }
        }
    }

    /// Each change leaves the map consistent, so a poisoned lock can be ignored.
    fn watched(&self) -> MutexGuard<'_, HashMap<Uuid, StopSignal>> {
        self.watched.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for WatchGuard {
    fn drop(&mut self) {
        self.watcher.watched().remove(&self.attempt);
    }
}
