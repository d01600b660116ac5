//! Finds out which deliveries the identifiers in a partner's acknowledgment refer to. A `Quote` is such an identifier,
//! for example a reference or a serial number.

use std::collections::BTreeSet;

use uuid::Uuid;
use waybill_rules::job::quotes::{Fit, Fits, Quote};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// Returns for each known identifier whether it matches this job, other jobs or both. `job` must have passed cutoff 2,
/// which is when its identifiers are indexed.
pub async fn quote_fits(pool: &Pool, job: Uuid, quotes: &BTreeSet<Quote>) -> Result<Fits, StoreError> {
    let (kinds, words): (Vec<String>, Vec<String>) =
        quotes.iter().map(|quote| (quote.kind.to_owned(), quote.word.clone())).unzip();
    let query = sqlx::query_file!("src/history/quote_fits.sql", job, &kinds, &words);
    // There is one row for each identifier, in the same order.
    let rows = run!(pool, "quote_fits", query.fetch_all)?;
    let fits = quotes.iter().zip(rows).filter_map(|(quote, row)| {
        let fit = match (row.is_own, row.is_anothers) {
            (true, false) => Fit::Only,
            (true, true) if row.has_arrived => Fit::Several,
            (false, _) if row.is_of_the_key => Fit::SameKey,
            (_, true) => Fit::Another,
            (false, false) => return None,
        };
        Some((quote.clone(), fit))
    });
    Ok(fits.collect())
}
