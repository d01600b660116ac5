//! How many of a worker's attempts one partner may have at once: not all of them, so that a slow one keeps no other waiting.
//!
//! It is counted by partner and not by destination, because what is slow is a partner's server or its plugin, which its
//! destinations share.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Attempts under way, by partner: each holds a clone of its partner's entry.
pub struct Places {
    most: usize,
    taken: Mutex<HashMap<String, Arc<()>>>,
}

impl Places {
    /// Of so many attempts at once a quarter, and at least one, is left to others.
    pub fn of(concurrency: usize) -> Self {
        let others = (concurrency / 4).max(1);
        Self { most: concurrency.saturating_sub(others).max(1), taken: Mutex::default() }
    }

    /// How many more this partner may have.
    pub fn left(&self, partner: &str) -> usize {
        let taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        let under_way = taken.get(partner).map_or(0, |taken| Arc::strong_count(taken) - 1);
        self.most.saturating_sub(under_way)
    }

    /// Counts an attempt of this partner until what is returned is dropped.
    pub fn take(&self, partner: &str) -> Arc<()> {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(taken.entry(partner.to_owned()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plg_03_a_partner_may_have_one_attempt_at_least_and_never_all_of_several() {
        for (concurrency, most) in [(1, 1), (2, 1), (3, 2), (4, 3), (8, 6), (32, 24)] {
            let places = Places::of(concurrency);
            let mut taken: Vec<_> = (0..most).map(|_| places.take("slow")).collect();
            assert_eq!((places.left("slow"), places.left("other")), (0, most), "of {concurrency}");
            taken.pop();
            assert_eq!(places.left("slow"), 1);
        }
    }
}
