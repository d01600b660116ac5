//! How many bytes of an upload or a read-back may be in flight without a reply.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The limit for all transfers of the process together, because bytes in flight may occupy memory.
const TOTAL_BYTES: usize = 16 << 20;
/// A little more than OpenSSH's own window, so that this window never slows a distant server down.
const MAX_BYTES: usize = 5 << 19;
/// The limit until a connection has proven to be fast. Keepalives queue behind these bytes.
const INITIAL_BYTES: usize = 1 << 20;
/// The round-trip time below which a server counts as near, and the limit for such servers. A larger window would only
/// make their buffers outgrow the processor's cache.
const NEAR: (Duration, usize) = (Duration::from_millis(2), 512 << 10);
const MIN_BYTES: usize = 256 << 10;

static TRANSFERS: AtomicUsize = AtomicUsize::new(0);

pub(super) struct TransferWindow {
    opened: Instant,
    largest: usize,
}

impl TransferWindow {
    pub fn for_reading() -> Self {
        Self::up_to(MAX_BYTES)
    }

    /// `round_trip` is how long the server took to open the file.
    pub fn for_writing(round_trip: Duration) -> Self {
        Self::up_to(if round_trip < NEAR.0 { NEAR.1 } else { MAX_BYTES })
    }

    fn up_to(largest: usize) -> Self {
        TRANSFERS.fetch_add(1, Ordering::Relaxed);
        Self { opened: Instant::now(), largest }
    }

    /// How many requests of `piece` bytes may be in flight, after `sent` bytes have been transferred.
    pub fn requests(&self, piece: usize, sent: u64) -> usize {
        (bytes(TRANSFERS.load(Ordering::Relaxed), sent, self.opened.elapsed()).min(self.largest) / piece).clamp(1, 80)
    }
}

impl Drop for TransferWindow {
    fn drop(&mut self) {
        TRANSFERS.fetch_sub(1, Ordering::Relaxed);
    }
}

fn bytes(transfers: usize, sent: u64, elapsed: Duration) -> usize {
    let is_fast = sent / INITIAL_BYTES as u64 > elapsed.as_secs() + 1;
    (TOTAL_BYTES / transfers.max(1)).clamp(MIN_BYTES, if is_fast { MAX_BYTES } else { INITIAL_BYTES })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_grows_on_a_fast_line_and_is_shared() {
        assert_eq!(bytes(1, 1 << 20, Duration::ZERO), INITIAL_BYTES);
        assert_eq!(bytes(1, 9 << 20, Duration::from_secs(60)), INITIAL_BYTES);
        assert_eq!(bytes(1, 9 << 20, Duration::ZERO), MAX_BYTES);
        assert_eq!(bytes(64, 9 << 20, Duration::ZERO) * 64, TOTAL_BYTES);
    }

    #[test]
    fn it_stays_small_for_a_near_server() {
        let requests = |round_trip| TransferWindow::for_writing(round_trip).requests(128 << 10, 1 << 30);
        assert_eq!([Duration::from_micros(300), Duration::from_millis(20)].map(requests), [4, 20]);
    }
}
