//! Compares the rows of one run of a balance's query with the ledger, chunk by chunk.

use std::collections::HashSet;
use std::sync::OnceLock;

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use uuid::Uuid;
use waybill_plugin::{RowOffer, RowTaker};
use waybill_source::{Origin, RowSecret};
use waybill_store::rows::balance::{self, ComparedRows, RowTally};
use waybill_store::rows::{Opening, decisions};
use waybill_store::{Pool, StoreError};
use waybill_telemetry::log::error_chain;

use crate::taken::{name_rows, note_search_terms, open, wait_after};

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

/// How far back one run of the query reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pass {
    Ordinary,
    ToHorizon,
    Search,
}

/// Compares the rows that it is offered with the ledger, and passes none on.
pub(crate) struct Counter {
    pub pool: Pool,
    pub batch: i64,
    pub secret: RowSecret,
    pub pass: Pass,
    pub is_set: bool,
    pub come_back: Mutex<Vec<Uuid>>,
    pub tallies: Mutex<Vec<RowTally>>,
    pub changed: Mutex<ChangedAmounts>,
    pub reused: Mutex<ReusedKeys>,
    pub origin: OnceLock<(Origin, Opening)>,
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
