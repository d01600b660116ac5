//! The signal that ends an attempt early: a stop request, a takeover of its job, or a shutdown.
//!
//! After the authorization to send (cutoff 2), only a takeover still ends the attempt, and only until the publish
//! fence.

use std::sync::{Arc, OnceLock};

use tokio_util::sync::CancellationToken;

/// Why an attempt should end early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    /// A stop request is recorded for the job.
    Requested,
    /// A renewal of the lease found that the job was taken over.
    OwnershipLost,
    /// The host is shutting down, so the job returns to the queue.
    ShuttingDown,
}

/// Tells an attempt to end early, and why. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct StopSignal {
    token: CancellationToken,
    lost: CancellationToken,
    reason: Arc<OnceLock<StopReason>>,
}

impl StopSignal {
    pub fn new() -> Self {
        Self::default()
    }

    /// Tells the attempt to end. If this is called more than once, the first reason counts.
    pub fn signal(&self, reason: StopReason) {
        let _ = self.reason.set(reason);
        if reason == StopReason::OwnershipLost {
            self.lost.cancel();
        }
        self.token.cancel();
    }

    /// Returns the first reason that was signaled.
    pub fn reason(&self) -> Option<StopReason> {
        self.reason.get().copied()
    }

    /// Returns a token that is canceled by a takeover, even if another reason was signaled before.
    pub fn lost(&self) -> &CancellationToken {
        &self.lost
    }

    /// Returns a token that is canceled by any reason.
    pub fn token(&self) -> &CancellationToken {
        &self.token
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lse_03_only_a_takeover_signals_a_lost_job_even_after_a_stop_request() {
        let stop = StopSignal::new();
        stop.signal(StopReason::Requested);
        stop.signal(StopReason::ShuttingDown);
        assert!(!stop.lost().is_cancelled(), "past cutoff 2 neither ends an upload");
        stop.signal(StopReason::OwnershipLost);
        assert!(stop.lost().is_cancelled());
        assert_eq!(stop.reason(), Some(StopReason::Requested));
    }
}
