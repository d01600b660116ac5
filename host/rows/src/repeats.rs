//! Counts how many rows of an edited query were already sent. It reads the ledger, and writes nothing to it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use serde_json::Value;
use waybill_plugin::{Destination, FilteredQuery, RowFilter, RowOffer, RowTaker};
use waybill_rules::rows::{KeyedQuery, NOTHING_DELIVERED, RowsWait};
use waybill_rules::zone::Zone;
use waybill_source::{Origin, RowSecret, SourceError};
use waybill_spool::Spool;
use waybill_store::Pool;
use waybill_store::rows::preview;
use waybill_telemetry::log::error_chain;

use crate::asked::asked;

/// A query, and the ledger with which its rows are compared.
#[derive(Clone, Copy)]
pub struct RepeatSearch<'a> {
    pub destination: &'a Destination,
    pub query: &'a str,
    pub scope: &'a Value,
    /// The query's name and rule in the active version, which identify the ledger.
    pub recorded_as: (&'a str, &'a KeyedQuery),
    /// The query reads as far back as it would with an empty ledger.
    pub from_the_start: bool,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Repeats {
    /// How many rows the query has returned.
    pub returned: u64,
    /// Those of the returned rows that are in an earlier file, or were skipped.
    pub recorded: u64,
    /// Those of the recorded rows whose values differ from the ledger's.
    pub changed: u64,
    /// What the next build would ask about the query's database or key.
    pub question: Option<RowsWait>,
}

impl RepeatSearch<'_> {
    /// Reads the query to its end. The error says why that failed.
    pub async fn count(self, pool: &Pool, spool: &Spool) -> Result<Repeats, String> {
        let Self { destination, query, scope, recorded_as: (name, rule), from_the_start } = self;
        let used = destination.version().query_parameters.get(query).map_or_default(Vec::as_slice);
        let ledger = preview::ledger(pool, destination.id, name, rule, &asked(used, scope).scope).await;
        let Some(ledger) = ledger.map_err(|error| error_chain(&error))? else { return Ok(Repeats::default()) };
        let counter = Arc::new(Counter { pool: pool.clone(), ledger: ledger.id, found: Mutex::default() });
        let filtered = FilteredQuery {
            rule: KeyedQuery { amount: None, currency: None, find_by: Vec::new(), ..rule.clone() },
            secret: RowSecret::new(&ledger.secret.0.0),
            delivered_until: if from_the_start {
                NOTHING_DELIVERED.to_owned()
            } else {
                Zone::default().rfc_3339(ledger.delivered_until)
            },
            taker: Arc::<Counter>::clone(&counter),
        };
        let filter = RowFilter::new([(query.to_owned(), filtered)].into(), spool.clone());
        let parameters: Vec<_> = (scope.as_object().into_iter().flatten())
            .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
            .collect();
        // The counter takes no row, so the first batch is the end of the result.
        let read = async { filter.apply(destination).open_query(query, &parameters).await?.next(1).await };
        read.await.map_err(|error| match error {
            SourceError::BrokenOff { why, .. } => why,
            other => other.to_string(),
        })?;
        Ok(*counter.found())
    }
}

struct Counter {
    pool: Pool,
    ledger: i32,
    found: Mutex<Repeats>,
}

impl Counter {
    fn found(&self) -> MutexGuard<'_, Repeats> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RowTaker for Counter {
    fn open<'a>(&'a self, origin: &'a Origin, key_type: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let question = preview::question(&self.pool, self.ledger, &origin.identity, key_type).await;
            self.found().question = question.map_err(|error| error_chain(&error))?;
            Ok(())
        })
    }

    fn take<'a>(&'a self, offer: &'a RowOffer) -> BoxFuture<'a, Result<Vec<u32>, String>> {
        Box::pin(async move {
            let counts = preview::count_recorded(&self.pool, self.ledger, &offer.keys, &offer.digests).await;
            let ([returned, recorded, changed], mut found) =
                (counts.map_err(|error| error_chain(&error))?, self.found());
            found.returned += returned;
            found.recorded += recorded;
            found.changed += changed;
            Ok(Vec::new())
        })
    }
}
