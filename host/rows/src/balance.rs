//! A balance compares the ledger with the source, to find rows that were missed.
//!
//! It runs the query twice in one snapshot: with the watermark that the next job would get, and with an earlier one,
//! the horizon. A row that only the second run returns, and that no file has, would never be sent by a regular job. If
//! owed or withdrawn rows lie beyond the horizon, a third run searches for those alone.
//!
//! A query with `:period_start` is run for the periods that were delivered instead, joined into as few as possible.
//!
//! A withdrawn row that has come back is sent, unless a row that it may belong to needs a decision. That is a row of
//! its piece or, in a set, any missed row of this balance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::Mutex;
use uuid::Uuid;
use waybill_plugin::{Destination, FilteredQuery, RowFilter, RowTaker, with_period};
use waybill_rules::covered_periods::Span;
use waybill_rules::rows::{DELIVERED_UNTIL, NOTHING_DELIVERED};
use waybill_rules::schedule::PERIOD;
use waybill_rules::zone::Zone;
use waybill_source::RowSecret;
use waybill_spool::Spool;
use waybill_store::rows::Opening;
use waybill_store::rows::balance::{self, RowTally};
use waybill_store::rows::ledgers::Ledger;
use waybill_store::{Pool, Timestamp};

use crate::asked::asked;
use crate::comparison::{ChangedAmounts, Counter, Pass, ReusedKeys};
use crate::notes::lag_in_words;
use crate::periods;
use crate::previewed::EveryRow;
use crate::skip::SkipError;
use crate::taken::RowsError;

const STOPS_AT_PURGE: &str = "Older rows were not checked, because they may have been purged from the ledger.";

/// The balance of one query with one set of parameters.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct BalancedQuery {
    pub query: String,
    pub scope: BTreeMap<String, String>,
    /// The value that `:delivered_until` or `:period_start` was moved back to. Null if the query uses neither.
    pub horizon: Option<Timestamp>,
    pub tallies: Vec<RowTally>,
    #[serde(default)]
    pub changed_amounts: ChangedAmounts,
    #[serde(default)]
    pub reused_keys: ReusedKeys,
    /// How many rows left the query before they were sent. They are sent if they come back.
    #[serde(default)]
    pub withdrawn: u64,
    /// Always absent. It remains for clients that were generated from an earlier version of this document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub row_security: Option<String>,
    /// Sentences about what the balance cannot tell.
    pub not_checked: Vec<String>,
    /// `None` if the query was not run.
    #[serde(skip)]
    pub batch: Option<i64>,
    /// Why it has not read all the rows that it should have.
    #[serde(skip)]
    pub why_incomplete: Option<String>,
    /// The batches that have read all their rows, in the order in which to finish them.
    #[serde(skip)]
    complete: Vec<i64>,
    /// The withdrawn rows of a set that it has found.
    #[serde(skip)]
    come_back: Vec<Uuid>,
}

impl BalancedQuery {
    /// Prepares for a run of the query that returns the counted rows again.
    fn forget_counts(&mut self) {
        (self.tallies, self.changed_amounts, self.reused_keys) = Default::default();
    }
}

/// The lower bound of one run of the query.
#[derive(Clone, Copy)]
enum Start<'a> {
    Watermark(Timestamp),
    Period([&'a str; 2]),
}

/// The result for a query that was not run.
fn unchecked(query: &str, why: &str) -> BalancedQuery {
    BalancedQuery { query: query.to_owned(), not_checked: vec![why.to_owned()], ..BalancedQuery::default() }
}

pub struct Balance<'a> {
    pub pool: &'a Pool,
    pub spool: &'a Spool,
    pub destination: &'a Destination,
    /// How far back from now the balance checks.
    pub reach: Duration,
}

impl Balance<'_> {
    /// Balances these ledgers of the destination.
    pub async fn run(&self, ledgers: &[Ledger]) -> Result<Vec<BalancedQuery>, SkipError> {
        let mut all = Vec::new();
        for ledger in ledgers {
            all.extend(self.of_ledger(ledger).await?);
        }
        let come_back: Vec<_> = all.iter().flat_map(|one| &one.come_back).copied().collect();
        let first = all.iter().filter_map(|one| one.batch).min();
        // A query that was not fully checked may have missed rows, so the rows of a set then wait for a decision.
        if all.iter().all(|one| one.why_incomplete.is_none()) {
            balance::send_rows_that_came_back(self.pool, &come_back, first).await?;
        }
        for balanced in &mut all {
            for batch in &balanced.complete {
                balanced.withdrawn = balance::finish(self.pool, *batch).await?;
            }
        }
        Ok(all)
    }

    /// Balances the query with each set of parameters with which it has lately been delivered.
    async fn of_ledger(&self, ledger: &Ledger) -> Result<Vec<BalancedQuery>, SkipError> {
        let query = &ledger.query;
        let used = self.destination.version().query_parameters.get(query).ok_or(RowsError::OtherRules)?;
        let uses = |wanted: &str| used.iter().any(|name| name == wanted);
        let [start, _] = PERIOD;
        if uses(start) && uses(DELIVERED_UNTIL) {
            let why = "It uses both :period_start and :delivered_until. Remove one of the two.";
            return Ok(vec![BalancedQuery { why_incomplete: Some(why.to_owned()), ..unchecked(query, why) }]);
        }
        let is_from_scope =
            |name: &&String| *name != DELIVERED_UNTIL && !(uses(start) && PERIOD.contains(&name.as_str()));
        let within = self.destination.version().rows.scopes_of_balance(self.reach);
        let (mut seen, mut balanced) = (BTreeSet::new(), Vec::new());
        for scope in balance::last_scopes(self.pool, ledger.id, within).await?.iter().chain([&Value::Null]) {
            let value = |name: &String| {
                scope.get(name).map(|one| (name.clone(), one.as_str().map_or_else(|| one.to_string(), str::to_owned)))
            };
            let own = used.iter().filter(is_from_scope).map(value).collect::<Option<_>>();
            let Some(own) = own.filter(|_| seen.insert(asked(used, scope).scope)) else { continue };
            balanced.push(if uses(start) {
                self.of_periods(ledger, used, own).await?
            } else {
                self.with_scope(ledger, used, own).await?
            });
        }
        if balanced.is_empty() {
            balanced.push(unchecked(query, "No delivered job has a value for each of the query's parameters."));
        }
        Ok(balanced)
    }

    async fn with_scope(
        &self,
        ledger: &Ledger,
        used: &[String],
        scope: BTreeMap<String, String>,
    ) -> Result<BalancedQuery, SkipError> {
        let asked = asked(used, &scope.clone().into_iter().collect());
        let begun = balance::begin(self.pool, ledger.id, &asked, self.reach, None).await?.ok_or(RowsError::Waits)?;
        let horizon = used.iter().any(|name| name == DELIVERED_UNTIL).then_some(begun.horizon);
        let mut balanced = BalancedQuery {
            query: ledger.query.clone(),
            scope,
            horizon,
            batch: Some(begun.batch),
            ..BalancedQuery::default()
        };
        let snapshot = self.destination.in_one_snapshot(self.spool);
        self.pass(
            (&snapshot, ledger),
            begun.batch,
            Start::Watermark(begun.delivered_until),
            Pass::Ordinary,
            &mut balanced,
        )
        .await?;
        if horizon.is_some_and(|horizon| horizon < begun.delivered_until) {
            balanced.forget_counts();
            self.pass(
                (&snapshot, ledger),
                begun.batch,
                Start::Watermark(begun.horizon),
                Pass::ToHorizon,
                &mut balanced,
            )
            .await?;
        }
        if balanced.not_checked.is_empty()
            && horizon.is_some()
            && let Some(search) = balance::begin_search(self.pool, begun.batch).await?
        {
            let mut searched = BalancedQuery { scope: balanced.scope.clone(), ..BalancedQuery::default() };
            self.pass(
                (&snapshot, ledger),
                search.batch,
                Start::Watermark(Timestamp(search.back_to)),
                Pass::Search,
                &mut searched,
            )
            .await?;
            balanced.not_checked = searched.not_checked;
            balanced.come_back.extend(searched.come_back);
            balanced.complete.extend(balanced.not_checked.is_empty().then_some(search.batch));
        }
        balanced.complete.extend(balanced.not_checked.is_empty().then_some(begun.batch));
        if horizon.is_some() && begun.stops_at_purge {
            balanced.not_checked.push(STOPS_AT_PURGE.to_owned());
        }
        Ok(balanced)
    }

    /// Balances a query with `:period_start`.
    async fn of_periods(
        &self,
        ledger: &Ledger,
        used: &[String],
        scope: BTreeMap<String, String>,
    ) -> Result<BalancedQuery, SkipError> {
        let [_, end] = PERIOD;
        let (asked, has_end) = (asked(used, &scope.clone().into_iter().collect()), used.iter().any(|name| name == end));
        let spans = periods::to_balance(self.pool, ledger, &asked, has_end, self.reach).await?;
        let Some((first, last)) = spans.first().zip(spans.last()) else {
            return Ok(BalancedQuery { scope, ..unchecked(&ledger.query, "No delivered period is within its reach.") });
        };
        let snapshot = self.destination.in_one_snapshot(self.spool);
        if !self.can_widen((&snapshot, ledger), &scope, &spans).await? {
            let why = "Its rows depend on the length of the period, as sums do, so a late row is not found.";
            return Ok(BalancedQuery { scope, ..unchecked(&ledger.query, why) });
        }
        let begun = balance::begin(self.pool, ledger.id, &asked, self.reach, Some([first.start.at, last.end.at]));
        let begun = begun.await?.ok_or(RowsError::Waits)?;
        let mut balanced = BalancedQuery {
            query: ledger.query.clone(),
            scope,
            horizon: Some(begun.horizon),
            batch: Some(begun.batch),
            ..BalancedQuery::default()
        };
        // The next run also returns the rows of the query's own lookback, or all newer ones if it has no upper bound.
        let next = Start::Period([&last.end.text; 2]);
        self.pass((&snapshot, ledger), begun.batch, next, Pass::Ordinary, &mut balanced).await?;
        balanced.forget_counts();
        for span in &spans {
            if balanced.why_incomplete.is_none() {
                let period = Start::Period([&span.start.text, &span.end.text]);
                self.pass((&snapshot, ledger), begun.batch, period, Pass::ToHorizon, &mut balanced).await?;
            }
        }
        balanced.complete.extend(balanced.not_checked.is_empty().then_some(begun.batch));
        balanced.not_checked.extend(begun.stops_at_purge.then(|| STOPS_AT_PURGE.to_owned()));
        if let [.., before, after] = spans.as_slice() {
            balanced.not_checked.push(format!(
                "Periods that were not delivered are left out, most recently {} to {}.",
                before.end.text, after.start.text
            ));
        }
        Ok(balanced)
    }

    /// True unless this or an earlier balance has found that a wider period changes the query's rows.
    async fn can_widen(
        &self,
        (snapshot, ledger): (&Destination, &Ledger),
        scope: &BTreeMap<String, String>,
        spans: &[Span],
    ) -> Result<bool, SkipError> {
        let query_digest = &snapshot.version().query_digest;
        if balance::is_unbalanced(self.pool, ledger.id, query_digest).await? {
            return Ok(false);
        }
        let filter = self.filter(ledger, NOTHING_DELIVERED.to_owned(), Arc::new(EveryRow))?;
        for span in spans {
            if !filter.can_widen(snapshot, &ledger.query, &Vec::from_iter(scope.clone()), &span.cuts()).await? {
                balance::mark_unbalanced(self.pool, ledger.id, query_digest).await?;
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn filter(
        &self,
        ledger: &Ledger,
        delivered_until: String,
        taker: Arc<dyn RowTaker>,
    ) -> Result<RowFilter, RowsError> {
        let rule = self.destination.version().rows.queries.get(&ledger.query);
        let rule = rule.filter(|rule| rule.row_key == ledger.row_key).ok_or(RowsError::OtherRules)?.clone();
        let query = FilteredQuery { rule, secret: RowSecret::new(&ledger.secret.0), delivered_until, taker };
        Ok(RowFilter::new(BTreeMap::from([(ledger.query.clone(), query)]), self.spool.clone()))
    }

    /// Runs the query once, and adds to the counts in `balanced`.
    async fn pass(
        &self,
        (snapshot, ledger): (&Destination, &Ledger),
        batch: i64,
        start: Start<'_>,
        pass: Pass,
        balanced: &mut BalancedQuery,
    ) -> Result<(), SkipError> {
        let Ledger { query: name, secret, .. } = ledger;
        let counter = Arc::new(Counter {
            pool: self.pool.clone(),
            batch,
            secret: RowSecret::new(&secret.0),
            pass,
            is_set: snapshot.version().has_related_rows(),
            come_back: Mutex::default(),
            tallies: Mutex::new(std::mem::take(&mut balanced.tallies)),
            changed: Mutex::new(std::mem::take(&mut balanced.changed_amounts)),
            reused: Mutex::new(std::mem::take(&mut balanced.reused_keys)),
            origin: OnceLock::new(),
        });
        let scope = Vec::from_iter(balanced.scope.clone());
        let (delivered_until, parameters) = match start {
            Start::Watermark(since) => (Zone::default().rfc_3339(since.0), scope),
            Start::Period(bounds) => (NOTHING_DELIVERED.to_owned(), with_period(&scope, bounds)),
        };
        let filter = self.filter(ledger, delivered_until, Arc::<Counter>::clone(&counter))?;
        let filtered = filter.apply(snapshot);
        let opened = filtered.open_query(name, &parameters).await;
        balanced.not_checked = counter.origin.get().and_then(|(origin, _)| lag_in_words(origin)).into_iter().collect();
        if matches!(counter.origin.get(), Some((_, Opening::Behind))) {
            balanced.batch = None;
            balanced.why_incomplete = Some("The query reads a replica that is too far behind.".to_owned());
            return Ok(());
        }
        let mut rows = opened?;
        while !rows.next_batch().await?.cells.is_empty() {}
        balanced.come_back.append(&mut *counter.come_back.lock().await);
        balanced.tallies = balance::add_up(self.pool, &counter.tallies.lock().await).await?;
        balanced.changed_amounts = std::mem::take(&mut *counter.changed.lock().await);
        balanced.reused_keys = std::mem::take(&mut *counter.reused.lock().await);
        if filter.progress(name).is_cut_short() {
            let why = "The query's LIMIT truncated the result. Use max_rows instead.";
            balanced.not_checked.push(why.to_owned());
            balanced.why_incomplete = Some(why.to_owned());
        }
        Ok(())
    }
}
