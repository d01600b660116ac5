//! The time and size limits of a session.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::RemoteError;

/// Bounds of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionLimits {
    /// Each step of connecting.
    pub connect: Duration,
    /// Each request.
    pub request: Duration,
    /// An upload or a read-back without any progress.
    pub stall: Duration,
    /// Reading 4 MiB back, or listing a directory.
    pub look: Duration,
    /// Idle time before a keepalive is sent.
    pub keepalive: Duration,
    /// Silence that ends the connection; longer than all keepalives together, so that a healthy idle one survives.
    pub inactivity: Duration,
    /// Taking leave.
    pub goodbye: Duration,
    /// The bytes of a file that is created by one request of an object store.
    pub largest_object: u64,
}

impl SessionLimits {
    /// When the reading back of a local file is late.
    pub(crate) fn local_read_back_limit(&self, bytes: u64) -> Duration {
        self.time_for(256 << 20, bytes).saturating_add(self.stall)
    }

    pub(crate) async fn next_read<T>(&self, read: impl Future<Output = T>) -> Result<T, RemoteError> {
        let late = |_| RemoteError::Unknown { why: format!("no answer to READ within {} s", self.stall.as_secs_f32()) };
        tokio::time::timeout(self.stall, read).await.map_err(late)
    }

    fn time_for(&self, unit: u64, bytes: u64) -> Duration {
        self.look.saturating_mul(u32::try_from(1 + bytes / unit).unwrap_or(u32::MAX))
    }

    /// Gives up a reading back that takes too long. The session goes on: every answer came.
    pub(crate) fn check_read_back_time(&self, began: Instant, bytes: u64) -> Result<(), RemoteError> {
        if began.elapsed() < self.time_for(4 << 20, bytes) {
            return Ok(());
        }
        Err(RemoteError::Invalid {
            why: format!("reading it back takes longer than {} s for each 4 MiB", self.look.as_secs_f32()),
        })
    }
}

impl Default for SessionLimits {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(20),
            request: Duration::from_secs(30),
            stall: Duration::from_secs(60),
            look: Duration::from_secs(300),
            keepalive: Duration::from_secs(15),
            inactivity: Duration::from_secs(90),
            goodbye: Duration::from_secs(3),
            largest_object: MAX_PUT_BYTES,
        }
    }
}

/// What one PUT carries at most, by S3's rules.
const MAX_PUT_BYTES: u64 = 5 * 1024 * 1024 * 1024;
