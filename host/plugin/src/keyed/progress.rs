//! Tracks which rows of a query's result the ledger has selected ("taken") for the file.
//!
//! Rows are numbered in two ways. A position counts all rows of the result, and a builder's row number counts only the
//! selected ones.

use std::ops::Range;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum QueryStage {
    #[default]
    Unopened,
    Open,
    /// Every row has been offered, and no key has occurred twice.
    Ended,
}

#[derive(Debug, Clone, Default)]
pub struct QueryProgress {
    pub stage: QueryStage,
    /// The job or its builder gave `:delivered_until` a value of its own.
    pub has_own_start: bool,
    pub read: u32,
    pub taken: u32,
    /// The rows that were taken at first, and then left out because the builder fails on them.
    pub invalid: u32,
    pub(super) limit: Option<u64>,
    /// One bit for each row of the result.
    bits: Vec<u64>,
}

impl QueryProgress {
    /// Returns false, and changes nothing, if the query was opened before.
    pub(super) fn open(&mut self) -> bool {
        let is_first = self.stage == QueryStage::Unopened;
        if is_first {
            self.stage = QueryStage::Open;
        }
        is_first
    }

    pub(super) fn add(&mut self, offered: u32, positions: &[u32]) {
        self.read += offered;
        self.bits.resize(self.read.div_ceil(64) as usize, 0);
        for position in positions {
            if let Some(word) = self.bits.get_mut(*position as usize / 64) {
                *word |= 1 << (position % 64);
                self.taken += 1;
            }
        }
    }

    /// True if the result has as many rows as the query's `LIMIT` allows, so that others may have been cut off.
    pub fn is_cut_short(&self) -> bool {
        self.limit == Some(self.read.into())
    }

    /// Removes a row from the selection, given the builder's row number. The numbers of later rows decrease by one.
    pub(super) fn leave_out(&mut self, row: u64) {
        let position = self.position_of(row);
        if let Some(word) = self.bits.get_mut(position as usize / 64) {
            *word &= !(1 << (position % 64));
            self.taken -= 1;
            self.invalid += 1;
        }
    }

    pub(super) fn is_taken(&self, position: u32) -> bool {
        self.bits.get(position as usize / 64).is_some_and(|word| word >> (position % 64) & 1 == 1)
    }

    /// Converts a range of the builder's row numbers to positions in the whole result. Adjacent ranges stay adjacent, so
    /// together they cover the result, including the rows that were filtered out.
    pub fn positions(&self, rows: &Range<u64>) -> Range<u32> {
        let start = if rows.start == 0 { 0 } else { self.position_of(rows.start) };
        start..self.position_of(rows.end)
    }

    /// Returns a function that converts many of the builder's row numbers to positions efficiently. The function returns
    /// `None` for a row that the builder did not get.
    pub fn into_position_finder(self) -> impl Fn(u64) -> Option<u32> {
        let mut rows_before = vec![0];
        rows_before.extend(self.bits.iter().scan(0, |rows, word| {
            *rows += u64::from(word.count_ones());
            Some(*rows)
        }));
        move |row| {
            let at = rows_before.partition_point(|before| *before <= row) - 1;
            let rest = (*rows_before.get(at)?..row).fold(*self.bits.get(at)?, |word, _| word & (word - 1));
            Some(u32::try_from(at).ok()? * 64 + rest.trailing_zeros())
        }
    }

    /// The positions of consecutive files with these numbers of rows, found in one pass.
    pub fn divide(&self, sizes: &[u64]) -> Vec<Range<u32>> {
        let mut end = 0;
        let next = |rows: &u64| {
            let (start, mut left) = (end, *rows);
            while left > 0 && end < self.read {
                left -= u64::from(self.is_taken(end));
                end += 1;
            }
            start..end
        };
        sizes.iter().map(next).collect()
    }

    fn position_of(&self, mut row: u64) -> u32 {
        for (first, word) in (0..).step_by(64).zip(&self.bits) {
            match row.checked_sub(word.count_ones().into()) {
                Some(rest) => row = rest,
                None => return first + (0..row).fold(*word, |word, _| word & (word - 1)).trailing_zeros(),
            }
        }
        self.read
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_cover_the_result_without_a_gap() {
        let mut progress = QueryProgress::default();
        progress.add(100, &[3, 63, 64]);
        progress.add(100, &[199, 130]);
        let parts = [0..2, 2..4, 4..5].map(|rows| progress.positions(&rows));
        assert_eq!(parts, [0..64, 64..199, 199..200]);
        assert_eq!(progress.positions(&(0..u64::MAX)), 0..200);
        let found = [0, 1, 2, 4, 5].map(progress.into_position_finder());
        assert_eq!(found, [Some(3), Some(63), Some(64), Some(199), None]);
    }
}
