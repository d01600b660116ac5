//! Tracks the open connections, and chooses which one to close when there are too many.
//!
//! A connection is busy while it serves a request with a valid token, which holds a concurrency slot (a "place", see
//! `places.rs`). There are fewer slots than connections, so some connection can always be closed for a new one, such as
//! that of a health check.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use tokio_util::sync::CancellationToken;

/// Counts uses, so that connections can be ordered by their last one.
static USES: AtomicU64 = AtomicU64::new(0);

#[derive(Default)]
pub(crate) struct Connections(Vec<Arc<Connection>>);

#[derive(Default)]
pub(crate) struct Connection {
    /// Canceled to close the connection, and when it has ended.
    pub closed: CancellationToken,
    places: AtomicUsize,
    last_use: AtomicU64,
}

/// Keeps its connection from being closed for another.
pub(crate) struct Busy(Arc<Connection>);

impl Connections {
    pub fn add(&mut self) -> Arc<Connection> {
        let connection = Arc::new(Connection::default());
        connection.note_use();
        self.0.retain(|one| !one.closed.is_cancelled());
        self.0.push(Arc::clone(&connection));
        connection
    }

    /// Of the connections that are not busy, closes the one whose last use is longest ago.
    pub fn close_idlest(&self) {
        let idle = self.0.iter().filter(|one| !one.closed.is_cancelled() && one.places.load(Relaxed) == 0);
        if let Some(idlest) = idle.min_by_key(|one| one.last_use.load(Relaxed)) {
            idlest.closed.cancel();
        }
    }
}

impl Connection {
    pub fn note_use(&self) {
        self.last_use.store(USES.fetch_add(1, Relaxed), Relaxed);
    }

    pub fn busy(self: &Arc<Self>) -> Busy {
        self.places.fetch_add(1, Relaxed);
        Busy(Arc::clone(self))
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        // The end of the response may still be on its way.
        self.0.note_use();
        self.0.places.fetch_sub(1, Relaxed);
    }
}
