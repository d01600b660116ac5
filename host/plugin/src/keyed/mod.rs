//! Filters out rows that were already sent before the builder reads them, for the queries that have a `row_key`.
//!
//! Once in each build, the rows of such a query are offered to a [`RowTaker`], which represents the ledger. It "takes" the
//! rows that belong in this file. The builder sees only those, however often it opens the query. So a builder needs no
//! knowledge of the ledger, and its counts and sums are correct.

mod bad_rows;
mod duplicates;
mod offer;
mod piece_ends;
mod progress;
mod stream;
mod widening;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use waybill_rules::rows::DELIVERED_UNTIL;
use waybill_rules::schedule::PERIOD;
use waybill_source::{Rows, SourceError};
use waybill_spool::Spool;

pub use self::offer::{Amounts, BadRow, FilteredQuery, RowOffer, RowTaker, column_error};
pub use self::progress::{QueryProgress, QueryStage};
use self::stream::Filtering;
pub use self::widening::with_period;
use crate::destination::Destination;
use crate::destination::open_query::OpenQuery;
use crate::destination::spooled_query::SpooledQuery;
use crate::sandbox::call_error::CallError;

/// The filter of one build. Clones share it.
#[derive(Clone)]
pub struct RowFilter {
    queries: Arc<BTreeMap<String, Arc<Filtering>>>,
    fault: Arc<OnceLock<CallError>>,
    spool: Spool,
}

impl RowFilter {
    pub fn new(queries: BTreeMap<String, FilteredQuery>, spool: Spool) -> Self {
        let fault = Arc::default();
        let filtering = |(name, query): (String, _)| (name.clone(), Filtering::new(name, query, Arc::clone(&fault)));
        Self { queries: Arc::new(queries.into_iter().map(filtering).collect()), fault, spool }
    }

    /// A copy of the destination whose queries pass through this filter. It serves one build.
    pub fn apply(&self, destination: &Destination) -> Destination {
        let source = Arc::clone(&destination.source);
        let queries = FilteredSource {
            filter: self.clone(),
            source,
            is_read_once: destination.single_query,
            piece_column: destination.piece_column.clone(),
        };
        destination.clone().with_source(Arc::new(queries))
    }

    /// Builds from the rows that the ledger selects. If the builder fails on some of them, this identifies the invalid
    /// rows.
    pub async fn build<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        destination: &Destination,
        within: Duration,
        build: impl Fn(Destination) -> F,
    ) -> Result<T, CallError> {
        let only = self.queries.iter().find(|(_, one)| destination.queries.len() == 1 && one.query.rule.withholds());
        let built = match only {
            Some((name, filtering)) => {
                let source = self.apply(&destination.in_one_snapshot(&self.spool)).source;
                let rows = SpooledQuery::new(name, source, self.spool.clone(), Arc::clone(&self.fault));
                let build = |ranges| build(destination.clone().with_source(rows.with_ranges(ranges)));
                bad_rows::Search { filtering, rows: &rows, build }.build_within(within).await
            }
            None => build(self.apply(destination)).await,
        };
        built.map_err(|error| self.cause(error))
    }

    /// The true cause of a build's failure: a builder learns only that its query has failed.
    pub fn cause(&self, reported: CallError) -> CallError {
        self.fault.get().filter(|_| !matches!(reported, CallError::Stopped)).cloned().unwrap_or(reported)
    }

    pub fn withholds(&self, query: &str) -> bool {
        self.queries.get(query).is_some_and(|filtering| filtering.query.rule.withholds())
    }

    /// True if a query returns the same rows for the period from the first of the `cuts` to the last as for the parts
    /// between them. `snapshot` is a destination without this filter, whose queries share one snapshot.
    pub async fn can_widen(
        &self,
        snapshot: &Destination,
        query: &str,
        parameters: &[(String, String)],
        cuts: &[&str],
    ) -> Result<bool, SourceError> {
        let Some(filtering) = self.queries.get(query) else { return Ok(false) };
        filtering.can_widen(snapshot.source.as_ref(), parameters, cuts).await
    }

    /// How far the build has read a query.
    pub fn progress(&self, query: &str) -> QueryProgress {
        self.queries.get(query).map_or_default(|filtering| filtering.progress().clone())
    }
}

/// The queries of a destination, of which each one with a `row_key` can be opened once.
struct FilteredSource {
    filter: RowFilter,
    source: Arc<dyn OpenQuery>,
    is_read_once: bool,
    piece_column: Option<String>,
}

impl OpenQuery for FilteredSource {
    fn open<'a>(
        &'a self,
        name: &'a str,
        parameters: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        let Some(filtering) = self.filter.queries.get(name) else { return self.source.open(name, parameters) };
        Box::pin(async move {
            let mut parameters = parameters.to_vec();
            let has_own_start = parameters.iter().any(|(name, _)| name == DELIVERED_UNTIL);
            let mut usual = None;
            if let Some(watermark) = filtering.query.taker.watermark().filter(|_| !has_own_start) {
                let parameters =
                    [parameters.clone(), vec![(DELIVERED_UNTIL.to_owned(), watermark.to_owned())]].concat();
                usual = Some(filtering.keys_of(self.source.open(name, &parameters).await?).await?);
            }
            let [start, end] = PERIOD.map(|bound| Some(parameters.iter().find(|(name, _)| name == bound)?.1.clone()));
            if let Some((earlier, start)) = filtering.query.taker.earlier_period_start().zip(start.as_deref()) {
                let end = end.as_deref().unwrap_or(start);
                // Otherwise the period's own rows would be wrong. The owed rows are then reported as missing.
                if filtering.can_widen(self.source.as_ref(), &parameters, &[earlier, start, end]).await? {
                    usual = Some(filtering.keys_of(self.source.open(name, &parameters).await?).await?);
                    parameters = with_period(&parameters, [earlier, end]);
                }
            }
            // If a parameter is given twice, the first value is used. So a value from the job or the builder takes
            // precedence.
            parameters.push((DELIVERED_UNTIL.to_owned(), filtering.query.delivered_until.clone()));
            let rows = self.source.open(name, &parameters).await?;
            filtering.start(rows, has_own_start, usual, self.piece_column.as_deref(), self.filter.spool.clone()).await
        })
    }

    fn snapshot_with(&self, _: &Spool) -> Option<Arc<dyn OpenQuery>> {
        let RowFilter { queries, fault, spool } = &self.filter;
        let source = self.source.snapshot_with(spool).unwrap_or_else(|| Arc::clone(&self.source));
        let once: Arc<dyn OpenQuery> =
            Arc::new(Self { filter: self.filter.clone(), source, piece_column: self.piece_column.clone(), ..*self });
        let spooled = |source, name: &String| {
            SpooledQuery::new(name, source, spool.clone(), Arc::clone(fault)).with_rows(0..u64::MAX)
        };
        Some(queries.keys().filter(|_| !self.is_read_once).fold(once, spooled))
    }
}
