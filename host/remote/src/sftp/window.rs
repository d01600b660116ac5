//! How many bytes of an upload or a read-back may be unanswered.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// For all transfers of the process together: what is unanswered may lie in our memory.
const TOGETHER: usize = 16 << 20;
/// A little more than OpenSSH's own window, so that this one is not what a distant server waits for.
const LARGEST: usize = 5 << 19;
/// Until a line has shown that it is fast. Keep-alives queue behind these bytes.
const CAUTIOUS: usize = 1 << 20;
/// To a server this near, more only fills its buffers, which then no longer fit into the processor's cache.
const NEAR: (Duration, usize) = (Duration::from_millis(2), 512 << 10);
const SMALLEST: usize = 256 << 10;

static TRANSFERS: AtomicUsize = AtomicUsize::new(0);

pub(super) struct Window {
    opened: Instant,
    largest: usize,
}

impl Window {
    pub fn for_reading() -> Self {
        Self::up_to(LARGEST)
    }

    /// `round_trip`: how long the server took to open the file.
    pub fn for_writing(round_trip: Duration) -> Self {
        Self::up_to(if round_trip < NEAR.0 { NEAR.1 } else { LARGEST })
    }

    fn up_to(largest: usize) -> Self {
        TRANSFERS.fetch_add(1, Ordering::Relaxed);
        Self { opened: Instant::now(), largest }
    }

    /// In requests of `piece` bytes, once `sent` bytes are on their way.
    pub fn requests(&self, piece: usize, sent: u64) -> usize {
        (bytes(TRANSFERS.load(Ordering::Relaxed), sent, self.opened.elapsed()).min(self.largest) / piece).clamp(1, 80)
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        TRANSFERS.fetch_sub(1, Ordering::Relaxed);
    }
}

fn bytes(transfers: usize, sent: u64, elapsed: Duration) -> usize {
    let is_fast = sent / CAUTIOUS as u64 > elapsed.as_secs() + 1;
    (TOGETHER / transfers.max(1)).clamp(SMALLEST, if is_fast { LARGEST } else { CAUTIOUS })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_grows_on_a_fast_line_and_is_shared() {
        assert_eq!(bytes(1, 1 << 20, Duration::ZERO), CAUTIOUS);
        assert_eq!(bytes(1, 9 << 20, Duration::from_secs(60)), CAUTIOUS);
        assert_eq!(bytes(1, 9 << 20, Duration::ZERO), LARGEST);
        assert_eq!(bytes(64, 9 << 20, Duration::ZERO) * 64, TOGETHER);
    }

    #[test]
    fn it_stays_small_for_a_near_server() {
        let requests = |round_trip| Window::for_writing(round_trip).requests(128 << 10, 1 << 30);
        assert_eq!([Duration::from_micros(300), Duration::from_millis(20)].map(requests), [4, 20]);
    }
}
