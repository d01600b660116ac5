//! Finds a row key that occurs twice in one result, in bounded memory.
//!
//! The ledger cannot detect this: if the key was already sent, it simply filters out both rows. So the keys are sorted in
//! runs, which are written to the spool and merged at the end.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use uuid::Uuid;
use waybill_spool::{Draft, ScratchFile, Spool, SpoolError};

/// A run takes 2 MiB.
const RUN: usize = if cfg!(test) { 1000 } else { 1 << 17 };
/// How many bytes of each run are in memory during the merge.
const READ_BYTES: u64 = if cfg!(test) { 256 } else { 16 << 10 };

/// The first 96 bits of a key's digest, and then the position of its row.
type Entry = u128;

pub(super) struct SeenKeys {
    spool: Spool,
    run: Vec<Entry>,
    stored: Option<Draft>,
    /// Where each stored run lies.
    runs: Vec<Range<u64>>,
}

impl SeenKeys {
    pub const fn new(spool: Spool) -> Self {
        Self { spool, run: Vec::new(), stored: None, runs: Vec::new() }
    }

    pub async fn add(&mut self, first: u32, keys: &[Uuid]) -> Result<(), SpoolError> {
        if self.run.len() + keys.len() > RUN {
            self.store_run().await?;
        }
        self.run
            .extend(keys.iter().zip(first..).map(|(key, position)| key.as_u128() >> 32 << 32 | u128::from(position)));
        Ok(())
    }

    /// The positions of two rows with the same key, if there are any.
    pub async fn into_duplicate(mut self) -> Result<Option<[u32; 2]>, SpoolError> {
        if self.stored.is_some() {
            self.store_run().await?;
        }
        let Some(draft) = self.stored else {
            self.run.sort_unstable();
            return Ok(self.run.iter().zip(self.run.iter().skip(1)).find_map(|(one, next)| duplicate(*one, *next)));
        };
        let file = draft.finish_scratch().await?;
        let mut runs: Vec<_> = self.runs.into_iter().map(|left| RunReader { left, read: Vec::new() }).collect();
        let (mut heads, mut last) = (BinaryHeap::new(), None);
        for (number, run) in runs.iter_mut().enumerate() {
            heads.extend(run.next(&file).await?.map(|entry| Reverse((entry, number))));
        }
        while let Some(Reverse((entry, number))) = heads.pop() {
            if let Some(found) = last.replace(entry).and_then(|last| duplicate(last, entry)) {
                return Ok(Some(found));
            }
            if let Some(run) = runs.get_mut(number) {
                heads.extend(run.next(&file).await?.map(|entry| Reverse((entry, number))));
            }
        }
        Ok(None)
    }

    async fn store_run(&mut self) -> Result<(), SpoolError> {
        let draft = self.stored.get_or_insert_with(|| self.spool.create_scratch(u64::MAX));
        self.run.sort_unstable();
        let start = draft.bytes();
        for entries in self.run.chunks(4096) {
            draft.write(entries.iter().map(|entry| entry.to_le_bytes()).collect::<Vec<_>>().as_flattened()).await?;
        }
        self.runs.push(start..draft.bytes());
        self.run.clear();
        Ok(())
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the last 32 bits are the position")]
fn duplicate(one: Entry, next: Entry) -> Option<[u32; 2]> {
    (one >> 32 == next >> 32).then_some([one as u32, next as u32])
}

struct RunReader {
    left: Range<u64>,
    /// The next entries, in reverse.
    read: Vec<Entry>,
}

impl RunReader {
    async fn next(&mut self, file: &ScratchFile) -> Result<Option<Entry>, SpoolError> {
        if self.read.is_empty() && !self.left.is_empty() {
            let length = READ_BYTES.min(self.left.end - self.left.start);
            let bytes = file.read_at(self.left.start, usize::try_from(length).unwrap_or_default()).await?;
            self.read.extend(bytes.as_chunks().0.iter().rev().copied().map(Entry::from_le_bytes));
            self.left.start += length;
        }
        Ok(self.read.pop())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn duplicate_among(rows: u32, same: [u32; 2]) -> Option<[u32; 2]> {
        let directory = tempfile::tempdir().unwrap();
        let mut seen = SeenKeys::new(Spool::open(&directory.path().join("spool")).unwrap());
        let key = |row: u32| Uuid::from_u128(u128::from(row.wrapping_mul(2_654_435_761)) << 96);
        let keys: Vec<_> = (0..rows).map(|row| key(if row == same[1] { same[0] } else { row })).collect();
        for (first, keys) in (0..).step_by(300).zip(keys.chunks(300)) {
            seen.add(first, keys).await.unwrap();
        }
        seen.into_duplicate().await.unwrap()
    }

    #[tokio::test]
    async fn a_key_is_found_twice_within_a_run_and_across_runs() {
        for (rows, same) in [(2, [0, 1]), (900, [5, 899]), (5000, [0, 4999]), (5000, [899, 900]), (5000, [1800, 1801])]
        {
            assert_eq!(duplicate_among(rows, same).await, Some(same));
            assert_eq!(duplicate_among(rows, [0, 0]).await, None);
        }
    }
}
