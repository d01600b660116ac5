//! Limits how many system calls may run at once in one directory.
//!
//! A call to a share that hangs occupies its thread until the share responds, even after the caller has given up. The
//! process has a few hundred such threads for all blocking work, including the spool's. The limit keeps a dead share
//! from taking them all.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// More than one host usually delivers to one directory at once. Further calls wait.
const MAX_CALLS: usize = 32;

/// The limiter of one directory, which all its sessions in this process share.
#[derive(Debug, Clone)]
pub(super) struct DirectoryLimiter(Arc<Semaphore>);

impl DirectoryLimiter {
    /// Limiters are never removed. There is one for each destination's path, so they are few.
    pub(super) fn of(path: &Path) -> Self {
        static LIMITERS: LazyLock<Mutex<HashMap<PathBuf, DirectoryLimiter>>> = LazyLock::new(Mutex::default);
        let mut limiters = LIMITERS.lock().unwrap_or_else(PoisonError::into_inner);
        limiters.entry(path.to_owned()).or_insert_with(|| Self(Arc::new(Semaphore::new(MAX_CALLS)))).clone()
    }

    /// Waits for a permit. The caller must hold it until the system call has returned.
    pub(super) async fn acquire(&self, within: Duration) -> Result<OwnedSemaphorePermit, String> {
        match tokio::time::timeout(within, Arc::clone(&self.0).acquire_owned()).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) | Err(_) => Err(format!(
                "{MAX_CALLS} earlier requests there have not finished, so no more are made until some do; check whether the share still responds"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn bad_input_calls_to_a_hanging_share_are_limited() {
        let (dead, alive) =
            (DirectoryLimiter::of(Path::new("/mnt/dead")), DirectoryLimiter::of(Path::new("/mnt/alive")));
        let within = Duration::ZERO;
        let mut held = Vec::new();
        for _ in 0..MAX_CALLS {
            held.push(dead.acquire(within).await.unwrap());
        }
        // A later session at the same directory gets the same limiter.
        let refused = DirectoryLimiter::of(Path::new("/mnt/dead")).acquire(within).await.unwrap_err();
        assert!(refused.contains("whether the share still responds"), "{refused}");
        assert!(alive.acquire(within).await.is_ok());
        held.pop();
        assert!(dead.acquire(within).await.is_ok());
    }
}
