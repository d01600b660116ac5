//! A balance compares the ledger (a [`Record`]) with the source, to find rows that were missed.
//!
//! It runs the query twice in one snapshot: with the watermark that the next job would get, and with an earlier one,
//! the horizon. A row that only the second run returns, and that no file has, would never be sent by a regular job. If
//! owed or withdrawn rows lie beyond the horizon, a third run searches for those alone.
//!
//! A withdrawn row that has come back is sent, unless a row that it may belong to needs a decision. That is a row of
//! its piece or, in a set, any missed row of this balance.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::Mutex;
use uuid::Uuid;
use waybill_plugin::{Destination, FilteredQuery, RowFilter, RowOffer, RowTaker};
use waybill_rules::rows::DELIVERED_UNTIL;
use waybill_rules::schedule::PERIOD;
use waybill_rules::zone::Zone;
use waybill_source::{Origin, RowSecret};
use waybill_spool::Spool;
use waybill_store::rows::balance::{self, ComparedRows, RowTally};
use waybill_store::rows::records::Record;
use waybill_store::rows::{Opening, decisions};
use waybill_store::{Pool, StoreError, Timestamp};
use waybill_telemetry::log::error_chain;

use crate::asked::asked;
use crate::notes::lag_in_words;
use crate::skip::SkipError;
use crate::taken::{RowsError, name_rows, note_search_terms, open, wait_after};

const MOST_SCOPES: usize = 100;
const MOST_LISTED_ROWS: usize = 1000;

/// A row that was sent with another amount or currency than the source has now.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ChangedAmount {
    pub key: Vec<String>,
    pub sent: String,
    pub sent_currency: String,
    /// Null if the source has no number.
    pub now: Option<String>,
    pub currency: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ChangedAmounts {
    pub count: u64,
    /// The first 1,000.
    pub rows: Vec<ChangedAmount>,
}

/// New rows that will not be sent, because the ledger has their keys from older rows.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReusedKeys {
    pub count: u64,
    /// The first 1,000.
    pub keys: Vec<Vec<String>>,
}

/// The balance of one query with one set of parameters.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct BalancedQuery {
    pub query: String,
    pub scope: BTreeMap<String, String>,
    /// The value that `:delivered_until` was moved back to. Null if the query does not use it.
    pub horizon: Option<Timestamp>,
    pub tallies: Vec<RowTally>,
    #[serde(default)]
    pub changed_amounts: ChangedAmounts,
    #[serde(default)]
    pub reused_keys: ReusedKeys,
    /// How many rows left the query before they were sent. They are sent if they come back.
    #[serde(default)]
    pub withdrawn: u64,
    /// A sentence, if row-level security may hide rows from the query.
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

/// How far back one run of the query reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Ordinary,
    ToHorizon,
    Search,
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
    pub async fn run(&self, records: &[Record]) -> Result<Vec<BalancedQuery>, SkipError> {
        let mut all = Vec::new();
        for record in records {
            all.extend(self.of_ledger(record).await?);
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
    async fn of_ledger(&self, record: &Record) -> Result<Vec<BalancedQuery>, SkipError> {
        let query = &record.query;
        let used = self.destination.version().query_parameters.get(query).ok_or(RowsError::OtherRules)?;
        let unchecked = |why: &str| BalancedQuery {
            query: query.clone(),
            not_checked: vec![why.to_owned()],
            why_incomplete: Some(why.to_owned()),
            ..BalancedQuery::default()
        };
        let [start, _] = PERIOD;
        if used.iter().any(|name| name == start) {
            return Ok(vec![unchecked(
                "The query uses :period_start, so the balance cannot check earlier rows. Leave that bound out, because the ledger removes the rows that were sent.",
            )]);
        }
        let (mut seen, mut balanced) = (BTreeSet::new(), Vec::new());
        for scope in balance::last_scopes(self.pool, record.id, self.reach).await?.iter().chain([&Value::Null]) {
            let value = |name: &String| {
                scope.get(name).map(|one| (name.clone(), one.as_str().map_or_else(|| one.to_string(), str::to_owned)))
            };
            let own = used.iter().filter(|name| *name != DELIVERED_UNTIL).map(value).collect::<Option<_>>();
            let Some(own) = own.filter(|_| seen.insert(asked(used, scope).scope)) else { continue };
            if balanced.len() == MOST_SCOPES {
                balanced.push(unchecked(&format!(
                    "Only the query's latest {MOST_SCOPES} sets of parameters were checked."
                )));
                break;
            }
            balanced.push(self.with_scope(record, used, own).await?);
        }
        // The warning is the same for every set of parameters.
        for later in balanced.iter_mut().skip(1) {
            later.row_security = None;
        }
        if balanced.is_empty() {
            let nothing_yet = unchecked("No delivered job has a value for each of the query's parameters.");
            balanced.push(BalancedQuery { why_incomplete: None, ..nothing_yet });
        }
        Ok(balanced)
    }

    async fn with_scope(
        &self,
        record: &Record,
        used: &[String],
        scope: BTreeMap<String, String>,
    ) -> Result<BalancedQuery, SkipError> {
        let asked = asked(used, &scope.clone().into_iter().collect());
        let begun = balance::begin(self.pool, record.id, &asked, self.reach).await?.ok_or(RowsError::Waits)?;
        let horizon = used.iter().any(|name| name == DELIVERED_UNTIL).then_some(begun.horizon);
        let mut balanced = BalancedQuery {
            query: record.query.clone(),
            scope,
            horizon,
            batch: Some(begun.batch),
            ..BalancedQuery::default()
        };
        let snapshot = self.destination.in_one_snapshot(self.spool);
        self.pass((&snapshot, record), begun.batch, begun.delivered_until, Pass::Ordinary, &mut balanced).await?;
        if horizon.is_some_and(|horizon| horizon < begun.delivered_until) {
            self.pass((&snapshot, record), begun.batch, begun.horizon, Pass::ToHorizon, &mut balanced).await?;
        }
        if balanced.not_checked.is_empty()
            && horizon.is_some()
            && let Some(search) = balance::begin_search(self.pool, begun.batch).await?
        {
            let mut searched = BalancedQuery { scope: balanced.scope.clone(), ..BalancedQuery::default() };
            self.pass((&snapshot, record), search.batch, Timestamp(search.back_to), Pass::Search, &mut searched)
                .await?;
            balanced.not_checked = searched.not_checked;
            balanced.come_back.extend(searched.come_back);
            balanced.complete.extend(balanced.not_checked.is_empty().then_some(search.batch));
        }
        balanced.complete.extend(balanced.not_checked.is_empty().then_some(begun.batch));
        if horizon.is_some() && begun.stops_at_purge {
            balanced
                .not_checked
                .push("Older rows were not checked, because they may have been purged from the ledger.".to_owned());
        }
        Ok(balanced)
    }

    /// Runs the query once, and replaces the counts in `balanced`.
    async fn pass(
        &self,
        (snapshot, record): (&Destination, &Record),
        batch: i64,
        since: Timestamp,
        pass: Pass,
        balanced: &mut BalancedQuery,
    ) -> Result<(), SkipError> {
        let Record { query: name, row_key, secret, .. } = record;
        let rule = snapshot.version().rows.queries.get(name).filter(|rule| rule.row_key == *row_key);
        let counter = Arc::new(Counter {
            pool: self.pool.clone(),
            batch,
            secret: RowSecret::new(&secret.0),
            pass,
            is_set: snapshot.version().has_related_rows(),
            come_back: Mutex::default(),
            tallies: Mutex::default(),
            changed: Mutex::default(),
            reused: Mutex::default(),
            origin: OnceLock::new(),
        });
        let query = FilteredQuery {
            rule: rule.ok_or(RowsError::OtherRules)?.clone(),
            secret: RowSecret::new(&secret.0),
            delivered_until: Zone::default().rfc_3339(since.0),
            taker: Arc::<Counter>::clone(&counter),
        };
        let filter = RowFilter::new(BTreeMap::from([(name.clone(), query)]), self.spool.clone());
        let (filtered, parameters) = (filter.apply(snapshot), Vec::from_iter(balanced.scope.clone()));
        let opened = filtered.open_query(name, &parameters).await;
        balanced.not_checked = counter.origin.get().and_then(|(origin, _)| lag_in_words(origin)).into_iter().collect();
        if matches!(counter.origin.get(), Some((_, Opening::Behind))) {
            balanced.batch = None;
            balanced.why_incomplete = Some("The query reads a replica that is too far behind.".to_owned());
            return Ok(());
        }
        let mut rows = opened?;
        while !rows.next_batch().await?.cells.is_empty() {}
        balanced.row_security = counter.origin.get().and_then(|(origin, _)| origin.row_security.clone());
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

/// Compares the rows that it is offered with the ledger, and passes none on.
struct Counter {
    pool: Pool,
    batch: i64,
    secret: RowSecret,
    pass: Pass,
    is_set: bool,
    come_back: Mutex<Vec<Uuid>>,
    tallies: Mutex<Vec<RowTally>>,
    changed: Mutex<ChangedAmounts>,
    reused: Mutex<ReusedKeys>,
    origin: OnceLock<(Origin, Opening)>,
}

impl Counter {
    async fn count(&self, offer: &RowOffer) -> Result<(), StoreError> {
        let amounts = offer.amounts();
        let rows = ComparedRows {
            keys: &offer.keys,
            digests: &offer.digests,
            amounts: &amounts.values,
            currencies: &amounts.currencies,
            creation_times: &offer.creation_times(),
            are_related: self.is_set || !offer.pieces.is_empty(),
        };
        let mut chunk = balance::compare(&self.pool, self.batch, self.pass == Pass::Ordinary, &rows).await?;
        self.tallies.lock().await.extend(chunk.tallies);
        self.take_back(offer, chunk.come_back).await?;
        // No build records the search terms of rows that were skipped, restored from a journal, or sent before
        // `find_by` was set, so the balance adds them.
        note_search_terms(&self.pool, self.batch, &self.secret, offer, None).await?;
        if !chunk.reused_places.is_empty() {
            let mut reused = self.reused.lock().await;
            reused.count += chunk.reused_places.len() as u64;
            let keys = offer.words().zip(1..).filter(|(_, place)| chunk.reused_places.contains(place));
            reused.keys.extend(keys.map(|(words, _)| storable(&words)));
            reused.keys.truncate(MOST_LISTED_ROWS);
        }
        if !chunk.changed_amounts.is_empty() {
            let mut changed = self.changed.lock().await;
            changed.count += chunk.changed_amounts.len() as u64;
            for ((words, (now, currency)), place) in
                offer.words().zip(amounts.values.iter().zip(&amounts.currencies)).zip(1..)
            {
                let Some((sent, sent_currency)) = chunk.changed_amounts.remove(&place) else { continue };
                changed.rows.push(ChangedAmount {
                    key: storable(&words),
                    sent,
                    sent_currency,
                    now: now.map(str::to_owned),
                    currency: (*currency).to_owned(),
                });
            }
            changed.rows.truncate(MOST_LISTED_ROWS);
        }
        let found = chunk.found_places.iter().filter_map(|place| offer.keys.get(place - 1)).copied().collect();
        name_rows(&self.pool, self.batch, offer, &found).await
    }

    async fn search(&self, offer: &RowOffer) -> Result<(), StoreError> {
        fn only<T: Copy>(all: &[T], is_sought: &[bool]) -> Vec<T> {
            all.iter().zip(is_sought).filter(|(_, is_sought)| **is_sought).map(|(one, _)| *one).collect()
        }
        let sought: HashSet<_> = balance::sought(&self.pool, &offer.keys).await?.into_iter().collect();
        if sought.is_empty() {
            return Ok(());
        }
        let (amounts, is_sought) =
            (offer.amounts(), offer.keys.iter().map(|key| sought.contains(key)).collect::<Vec<_>>());
        let rows = ComparedRows {
            keys: &only(&offer.keys, &is_sought),
            digests: &only(&offer.digests, &is_sought),
            amounts: &only(&amounts.values, &is_sought),
            currencies: &only(&amounts.currencies, &is_sought),
            creation_times: &only(&offer.creation_times(), &is_sought),
            are_related: self.is_set || !offer.pieces.is_empty(),
        };
        self.take_back(offer, balance::compare(&self.pool, self.batch, false, &rows).await?.come_back).await?;
        name_rows(&self.pool, self.batch, offer, &sought).await
    }

    /// Makes the withdrawn rows of complete pieces due. Those of a set are kept until all its queries have been read.
    async fn take_back(&self, offer: &RowOffer, come_back: Option<Vec<Uuid>>) -> Result<(), StoreError> {
        let Some(come_back) = come_back else { return Ok(()) };
        if self.is_set {
            self.come_back.lock().await.extend(come_back);
        } else if !offer.pieces.is_empty() {
            let come_back: HashSet<_> = come_back.into_iter().collect();
            let others: Vec<_> = offer.in_pieces_of(&come_back).difference(&come_back).copied().collect();
            let waiting = offer
                .in_pieces_of(&decisions::rows_awaiting_decision(&self.pool, &others).await?.into_iter().collect());
            let complete: Vec<_> = come_back.difference(&waiting).copied().collect();
            balance::send_rows_that_came_back(&self.pool, &complete, None).await?;
        }
        Ok(())
    }
}

/// A result may be relayed through PostgreSQL, whose texts cannot have a NUL.
fn storable(key: &[&str]) -> Vec<String> {
    key.iter().map(|word| word.replace('\0', " ")).collect()
}

impl RowTaker for Counter {
    fn open<'a>(&'a self, origin: &'a Origin, key_type: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let opening = open(&self.pool, self.batch, origin, key_type).await?;
            self.origin.get_or_init(|| (origin.clone(), opening));
            wait_after(opening).map_or(Ok(()), |wait| Err(wait.to_string()))
        })
    }

    fn take<'a>(&'a self, offer: &'a RowOffer) -> BoxFuture<'a, Result<Vec<u32>, String>> {
        Box::pin(async move {
            let compared = if self.pass == Pass::Search { self.search(offer).await } else { self.count(offer).await };
            compared.map(|()| Vec::new()).map_err(|error| error_chain(&error))
        })
    }
}
