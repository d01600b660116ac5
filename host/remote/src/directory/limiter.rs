//! How many calls may be under way at one directory.
//!
//! A call at a share that hangs keeps its thread, given up or not, until the share answers. The process has some hundreds of such
//! threads for everything that blocks, the spool's files among them; here a dead share is kept from taking them all.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// More than the deliveries of one host that usually go to one directory at the same time; a further one waits its turn.
const MAX_CALLS: usize = 32;

/// The lane of one directory, which all its sessions in this process share.
#[derive(Debug, Clone)]
pub(super) struct DirectoryLimiter(Arc<Semaphore>);

impl DirectoryLimiter {
    /// Paths are those of destinations, so they are few.
    pub(super) fn of(path: &Path) -> Self {
        static LIMITERS: LazyLock<Mutex<HashMap<PathBuf, DirectoryLimiter>>> = LazyLock::new(Mutex::default);
        let mut limiters = LIMITERS.lock().unwrap_or_else(PoisonError::into_inner);
        limiters.entry(path.to_owned()).or_insert_with(|| Self(Arc::new(Semaphore::new(MAX_CALLS)))).clone()
    }

    /// Waits for a place, which the call keeps until it really ended.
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
    async fn bad_input_a_share_that_hangs_is_asked_no_more_than_so_often() {
        let (dead, alive) =
            (DirectoryLimiter::of(Path::new("/mnt/dead")), DirectoryLimiter::of(Path::new("/mnt/alive")));
        let within = Duration::ZERO;
        let mut held = Vec::new();
        for _ in 0..MAX_CALLS {
            held.push(dead.acquire(within).await.unwrap());
        }
        // A later session at the same directory finds the same lane.
        let refused = DirectoryLimiter::of(Path::new("/mnt/dead")).acquire(within).await.unwrap_err();
        assert!(refused.contains("whether the share still responds"), "{refused}");
        assert!(alive.acquire(within).await.is_ok());
        held.pop();
        assert!(dead.acquire(within).await.is_ok());
    }
}
