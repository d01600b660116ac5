//! Chooses the periods that a balance reads again, for a query with `:period_start`.
//!
//! The ledger is known to be complete only for periods whose files have arrived. One that is still open, or was given
//! up, may have been sent in another way, so its rows must not be reported as missed.

use std::time::Duration;

use waybill_rules::covered_periods::{Bound, Span};
use waybill_rules::zone::Zone;
use waybill_store::rows::balance::{self, DeliveredPeriod};
use waybill_store::rows::{AskedQuery, ledgers::Ledger};
use waybill_store::{Pool, StoreError};

/// The spans within `reach`, oldest first. `has_end` says that the query uses `:period_end`.
pub(crate) async fn to_balance(
    pool: &Pool,
    ledger: &Ledger,
    asked: &AskedQuery,
    has_end: bool,
    reach: Duration,
) -> Result<Vec<Span>, StoreError> {
    let found = balance::delivered_periods(pool, ledger.id, &asked.scope, reach).await?;
    let bounds = |DeliveredPeriod { period: (start, end), began_at }: &DeliveredPeriod| {
        let end = end.clone().unwrap_or_else(|| Zone::default().rfc_3339(began_at.0));
        Some([Bound::parse(start)?, Bound::parse(&end)?])
    };
    let is_wanted = |[start, end]: &[Bound; 2]| {
        found.complete_since.is_none_or(|since| start.at >= since.0)
            && (found.back_to.0..=found.now.0).contains(&end.at)
    };
    let mut spans = Span::join(found.periods.iter().filter_map(bounds).filter(is_wanted).collect());
    if !has_end {
        // Without an upper bound, the query of an earlier span would also return the rows of the gap after it.
        spans.drain(..spans.len().saturating_sub(1));
    }
    Ok(spans)
}
