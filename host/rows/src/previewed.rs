//! Selects the rows that a build would take now, for a preview. It reads the ledger, and writes nothing to it.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::BoxFuture;
use serde_json::Value;
use waybill_plugin::{Destination, FilteredQuery, RowFilter, RowOffer, RowTaker};
use waybill_rules::rows::{NOTHING_DELIVERED, RowsWait};
use waybill_rules::zone::Zone;
use waybill_source::RowSecret;
use waybill_spool::Spool;
use waybill_store::rows::{decisions, preview};
use waybill_store::{Pool, StoreError};
use waybill_telemetry::log::error_chain;

use crate::asked::{asked, earlier_period_start, passed_watermark};

#[derive(Default)]
pub struct PreviewedRows {
    queries: BTreeMap<String, FilteredQuery>,
    /// The bundle has another `row_key` or `send` than the active version, so a job may take other rows.
    pub has_other_rules: bool,
    /// Why a real job would wait for a person, if it would.
    pub waits: Option<RowsWait>,
}

impl PreviewedRows {
    /// Reads the ledger of each query. Without a database, or without a ledger in it, every row counts as unsent.
    pub async fn read(pool: Option<&Pool>, destination: &Destination, scope: &Value) -> Result<Self, StoreError> {
        let (version, mut rows) = (destination.version(), Self::default());
        for (name, parameters) in &version.query_parameters {
            let Some(rule) = version.rows.queries.get(name) else { continue };
            let mut query = FilteredQuery {
                rule: rule.clone(),
                secret: RowSecret::new(&[0; 32]),
                delivered_until: NOTHING_DELIVERED.to_owned(),
                taker: Arc::new(EveryRow),
            };
            if let Some(pool) = pool {
                let asked = asked(parameters, scope);
                let ledger = preview::ledger(pool, destination.id, name, rule, &asked.scope).await?;
                rows.has_other_rules |= !ledger.as_ref().is_some_and(|ledger| ledger.is_active);
                if let Some(ledger) = ledger {
                    rows.waits = ledger.waits.map(|why| why.0);
                    query.secret = RowSecret::new(&ledger.secret.0.0);
                    query.delivered_until = Zone::default().rfc_3339(ledger.delivered_until);
                    if rule.withholds() {
                        let watermark = passed_watermark(parameters, ledger.delivered_until, ledger.watermark);
                        let earlier_period_start =
                            ledger.owed_periods_start.and_then(|at| earlier_period_start(destination, &asked, at));
                        query.taker = Arc::new(DueRows {
                            pool: pool.clone(),
                            ledger: ledger.id,
                            watermark,
                            earlier_period_start,
                        });
                    }
                }
            }
            if let Some(most) = rule.max_rows {
                query.taker = Arc::new(FirstRows { taker: query.taker, left: (most as usize).into() });
            }
            rows.queries.insert(name.clone(), query);
        }
        Ok(rows)
    }

    /// The value of `:delivered_until`. `None` for a query without a `row_key`.
    pub fn delivered_until(&self, query: &str) -> Option<&str> {
        self.queries.get(query).map(|query| query.delivered_until.as_str())
    }

    /// `None` if no query has a `row_key`.
    pub fn into_filter(self, spool: &Spool) -> Option<RowFilter> {
        (!self.queries.is_empty()).then(|| RowFilter::new(self.queries, spool.clone()))
    }
}

/// Lets every row through, for a query that has no ledger or sends all rows.
pub(crate) struct EveryRow;

impl RowTaker for EveryRow {
    fn take<'a>(&'a self, offer: &'a RowOffer) -> BoxFuture<'a, Result<Vec<u32>, String>> {
        Box::pin(async { Ok((offer.first..).take(offer.keys.len()).collect()) })
    }
}

/// Lets through the rows that the ledger considers due.
struct DueRows {
    pool: Pool,
    ledger: i32,
    watermark: Option<String>,
    earlier_period_start: Option<String>,
}

impl DueRows {
    async fn among(&self, offer: &RowOffer) -> Result<Vec<u32>, StoreError> {
        let mut due = preview::due(&self.pool, self.ledger, &offer.keys, &offer.digests).await?;
        let key_at = |place: &u32| offer.keys.get(*place as usize);
        let (due_keys, mut waiting): (HashSet<_>, _) = (due.iter().filter_map(key_at).collect(), HashSet::new());
        if let old @ [_, ..] = offer.old.0.as_slice() {
            let owed: HashSet<_> = preview::owed(&self.pool, old).await?.into_iter().collect();
            waiting.extend(old.iter().filter(|key| due_keys.contains(key) && !owed.contains(key)));
        }
        if !offer.pieces.is_empty() {
            let blocked = decisions::rows_awaiting_decision(&self.pool, &offer.keys).await?;
            waiting.extend(blocked.into_iter().filter(|key| !due_keys.contains(key)));
            waiting = offer.in_pieces_of(&waiting);
        }
        due.retain(|place| key_at(place).is_some_and(|key| !waiting.contains(key)));
        Ok(due.into_iter().map(|place| offer.first + place).collect())
    }
}

impl RowTaker for DueRows {
    fn watermark(&self) -> Option<&str> {
        self.watermark.as_deref()
    }

    fn earlier_period_start(&self) -> Option<&str> {
        self.earlier_period_start.as_deref()
    }

    fn take<'a>(&'a self, offer: &'a RowOffer) -> BoxFuture<'a, Result<Vec<u32>, String>> {
        Box::pin(async { self.among(offer).await.map_err(|error| error_chain(&error)) })
    }
}

/// Applies `max_rows`.
struct FirstRows {
    taker: Arc<dyn RowTaker>,
    left: AtomicUsize,
}

impl RowTaker for FirstRows {
    fn watermark(&self) -> Option<&str> {
        self.taker.watermark()
    }

    fn earlier_period_start(&self) -> Option<&str> {
        self.taker.earlier_period_start()
    }

    fn take<'a>(&'a self, offer: &'a RowOffer) -> BoxFuture<'a, Result<Vec<u32>, String>> {
        Box::pin(async {
            let mut taken = self.taker.take(offer).await?;
            taken.truncate(self.left.load(Ordering::SeqCst));
            self.left.fetch_sub(taken.len(), Ordering::SeqCst);
            Ok(taken)
        })
    }
}
