//! Tracks which bytes of an answer the reader has read, because the unread bytes could contain a refusal.

use std::collections::BTreeMap;

use waybill_spool::{SpoolError, SpoolFile};

/// This bounds the host's memory. A further range that touches no other counts as unread.
const MOST_RANGES: usize = 1 << 16;
const BLOCK_BYTES: usize = 64 << 10;
/// Blanks, the fillers of a last block, an end-of-file mark, and a byte order mark.
const PADDING: &[u8] = b" \t\r\n\x009\x1a\xef\xbb\xbf";

#[derive(Default)]
pub(crate) struct Coverage {
    /// The start and the end of each range that was read. No two of them touch.
    ranges: BTreeMap<u64, u64>,
}

impl Coverage {
    pub fn add(&mut self, mut start: u64, mut end: u64) {
        while let Some((&from, &to)) = self.ranges.range(..=end).next_back().filter(|(_, to)| **to >= start) {
            self.ranges.remove(&from);
            (start, end) = (start.min(from), end.max(to));
        }
        if self.ranges.len() < MOST_RANGES {
            self.ranges.insert(start, end);
        }
    }

    pub fn stop_at(&mut self, offset: u64, is_after_trailer: bool) {
        self.ranges.split_off(&offset);
        if let Some(end) = self.ranges.values_mut().next_back() {
            *end = offset.min(*end);
        }
        if is_after_trailer {
            self.add(offset, u64::MAX);
        }
    }

    /// Where the first unread range begins that has more than padding.
    pub async fn first_unread(&self, file: &SpoolFile) -> Result<Option<u64>, SpoolError> {
        let starts = [0].into_iter().chain(self.ranges.values().copied());
        for (start, end) in starts.zip(self.ranges.keys().copied().chain([u64::MAX])) {
            for offset in (start..end.min(file.bytes())).step_by(BLOCK_BYTES) {
                let length = usize::try_from(end - offset).unwrap_or(BLOCK_BYTES).min(BLOCK_BYTES);
                if file.read_at(offset, length).await?.iter().any(|byte| !PADDING.contains(byte)) {
                    return Ok(Some(start));
                }
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_padding_and_what_follows_a_trailer_may_stay_unread() {
        let directory = tempfile::tempdir().unwrap();
        let mut draft = waybill_spool::Spool::open(directory.path()).unwrap().create(100).unwrap();
        draft.write(b"one\nEND\nbye\n9999\n").await.unwrap();
        let file = draft.finish().await.unwrap();
        for (reads, stop, expected) in [
            (vec![], None, Some(0)),
            (vec![(0, 8)], None, Some(8)),
            (vec![(0, 4), (8, 17)], None, Some(4)),
            (vec![(8, 11), (0, 2), (1, 9)], None, None),
            (vec![(0, 17)], Some((8, false)), Some(8)),
            (vec![(0, 8)], Some((8, true)), None),
            (vec![(4, 8)], Some((8, true)), Some(0)),
        ] {
            let mut coverage = Coverage::default();
            for (start, end) in &reads {
                coverage.add(*start, *end);
            }
            if let Some((offset, is_after_trailer)) = stop {
                coverage.stop_at(offset, is_after_trailer);
            }
            assert_eq!(coverage.first_unread(&file).await.unwrap(), expected, "{reads:?} {stop:?}");
        }
    }
}
