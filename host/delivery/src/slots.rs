//! The slots of a worker, one for each attempt that it may run at once. `fair_share` decides whose jobs may fill them.
//!
//! Under a backlog, slots are handed out in batches. One statement then receives all their wake-ups, and attempts that
//! run in step share the database's flushes.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

/// How long a full worker waits for more slots after the first one becomes free.
const GATHER_FOR: Duration = Duration::from_millis(25);

pub struct WorkerSlots {
    permits: Arc<Semaphore>,
    attempts: usize,
}

impl WorkerSlots {
    pub fn new(attempts: usize) -> Self {
        let attempts = attempts.max(1);
        Self { permits: Arc::new(Semaphore::new(attempts)), attempts }
    }

    /// Takes all free slots, and waits if there is none.
    pub async fn gather(&self) -> Vec<OwnedSemaphorePermit> {
        let next = || Arc::clone(&self.permits).acquire_owned();
        let mut free: Vec<_> = std::iter::from_fn(|| Arc::clone(&self.permits).try_acquire_owned().ok()).collect();
        if free.is_empty() {
            free.extend(next().await);
            let until = Instant::now() + GATHER_FOR;
            while free.len() < self.attempts
                && let Ok(Ok(permit)) = timeout_at(until, next()).await
            {
                free.push(permit);
            }
        }
        free
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_full_worker_batches_free_slots_but_does_not_wait_for_a_slow_attempt() {
        for slow in [0, 1] {
            let slots = WorkerSlots::new(3);
            let mut running = slots.gather().now_or_never().unwrap();
            let mut next = std::pin::pin!(slots.gather());
            assert!(next.as_mut().now_or_never().is_none());
            running.pop();
            assert!(next.as_mut().now_or_never().is_none(), "the first place alone is handed out");
            running.truncate(slow);
            assert_eq!(next.await.len(), 3 - slow);
            assert_eq!(slots.gather().now_or_never().map(|free| free.len()), Some(3 - slow), "with room, it waits");
        }
    }
}
