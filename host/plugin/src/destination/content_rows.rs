//! Counts the rows of content that builders read, so that an export is not taken for empty because of a builder's count.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use waybill_source::{Batch, Value};

use super::Destination;
use super::watched_rows::{Reading, RowWatcher};

pub(crate) struct ContentRows {
    /// The destination's only query, or those with a `row_key`. Any other may be a lookup table, or fill a header.
    queries: BTreeSet<String>,
    most: AtomicU64,
}

impl ContentRows {
    pub fn of(destination: &Destination) -> Self {
        let is_content =
            |name: &&String| destination.queries.len() == 1 || destination.version().rows.queries.contains_key(*name);
        Self { queries: destination.queries.iter().filter(is_content).cloned().collect(), most: AtomicU64::new(0) }
    }

    /// The most rows that were read in one pass over one of those queries.
    pub fn count(&self) -> u64 {
        self.most.load(Ordering::SeqCst)
    }

    fn add(&self, reading: &Reading, rows: u64) {
        if self.queries.contains(&reading.query) {
            self.most.fetch_max(reading.position + rows, Ordering::SeqCst);
        }
    }
}

impl RowWatcher for ContentRows {
    fn see(&self, reading: &Reading, batch: &Batch) {
        self.add(reading, reading.rows_in(batch));
    }

    fn see_unpacked(&self, reading: &Reading, rows: &[Vec<Value>]) {
        self.add(reading, rows.len() as u64);
    }
}
