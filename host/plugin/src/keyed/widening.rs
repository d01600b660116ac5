//! Tests whether a query returns the same rows for one wide period as for its parts. A query with sums does not.

use std::collections::BTreeSet;

use waybill_rules::schedule::PERIOD;
use waybill_source::SourceError;

use super::stream::Filtering;
use crate::destination::open_query::OpenQuery;

/// Results with more rows than this are compared by a sample of this size.
const SAMPLE_ROWS: usize = 1 << 16;

/// The rows with the lowest digests. Equal results have equal samples, whatever their order and repetitions.
#[derive(Default, PartialEq, Eq)]
struct Sample(BTreeSet<(u64, i64)>);

impl Sample {
    fn add(&mut self, row: (u64, i64)) {
        if self.0.len() < SAMPLE_ROWS {
            self.0.insert(row);
        } else if self.0.last() > Some(&row) && self.0.insert(row) {
            self.0.pop_last();
        }
    }
}

/// The same parameters with another period.
pub fn with_period(parameters: &[(String, String)], bounds: [&str; 2]) -> Vec<(String, String)> {
    let others = parameters.iter().filter(|(name, _)| !PERIOD.contains(&name.as_str())).cloned();
    PERIOD.iter().zip(bounds).map(|(name, bound)| ((*name).to_owned(), bound.to_owned())).chain(others).collect()
}

impl Filtering {
    /// Compares the period from the first of the `cuts` to the last with the parts between them. All queries of
    /// `source` must share one snapshot.
    pub(super) async fn can_widen(
        &self,
        source: &dyn OpenQuery,
        parameters: &[(String, String)],
        cuts: &[&str],
    ) -> Result<bool, SourceError> {
        let [first, .., last] = cuts else { return Ok(true) };
        let (mut of_whole, mut of_parts) = (Sample::default(), Sample::default());
        for part in cuts.array_windows() {
            let rows = source.open(&self.name, &with_period(parameters, *part)).await?;
            self.digests_of(rows, |key, digest| of_parts.add((key, digest))).await?;
        }
        let rows = source.open(&self.name, &with_period(parameters, [first, last])).await?;
        self.digests_of(rows, |key, digest| of_whole.add((key, digest))).await?;
        Ok(of_whole == of_parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_bounded_and_ignores_order_and_repetition() {
        let sample = |keys: &mut dyn Iterator<Item = u64>| {
            let mut sample = Sample::default();
            keys.for_each(|key| sample.add((key, 0)));
            sample
        };
        let all = sample(&mut (0..70_000));
        assert_eq!(all.0.len(), SAMPLE_ROWS);
        assert!(all == sample(&mut (0..70_000).rev().chain(0..9)) && all != sample(&mut (1..70_000)));
    }
}
