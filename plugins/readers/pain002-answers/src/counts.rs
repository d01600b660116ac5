//! The bank's own counts of payments, of which each payment may be in only one.

use std::collections::BTreeMap;

use waybill_guest::answers::Word;

/// So many payments have this status.
pub struct StatusCount {
    pub payments: Word,
    pub status: Word,
}

/// The counts of a report's blocks, by the block's id, because some banks repeat a block for each of its payments.
#[derive(Default)]
pub struct BlockCounts(BTreeMap<String, Vec<StatusCount>>);

impl BlockCounts {
    pub fn add(&mut self, block: &str, counts: Vec<StatusCount>) {
        if !counts.is_empty() {
            self.0.insert(block.to_owned(), counts);
        }
    }

    pub fn payments(&self) -> u64 {
        self.0.values().flatten().filter_map(|count| number(&count.payments)).sum()
    }

    /// A report may leave out the blocks that it accepts. The accepted payments of the others are then not all that were accepted.
    pub fn into_counts(self, may_lack_accepted_blocks: bool) -> Vec<StatusCount> {
        self.0
            .into_values()
            .flatten()
            .filter(|count| !(may_lack_accepted_blocks && is_acceptance(&count.status)))
            .collect()
    }
}

pub fn number(word: &Word) -> Option<u64> {
    word.text().parse::<u32>().ok().map(u64::from)
}

pub fn is_acceptance(status: &Word) -> bool {
    status.text().to_uppercase().starts_with("AC") && !status.is("ACTC")
}
