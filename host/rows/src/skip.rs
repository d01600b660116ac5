//! Carries out `waybill row skip`: marks the rows that a query returns now, or only those whose keys a person has
//! named, as already sent. No file is built.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use time::OffsetDateTime;
use tokio::sync::Mutex;
use uuid::Uuid;
use waybill_plugin::{Amounts, Destination, FilteredQuery, RowFilter, RowOffer, RowTaker};
use waybill_rules::zone::Zone;
use waybill_source::{Origin, RowSecret, SourceError};
use waybill_spool::Spool;
use waybill_store::rows::ledgers::Ledger;
use waybill_store::rows::{self, Beginning, NewBatches, Taker, decisions};
use waybill_store::{Pool, StoreError};
use waybill_telemetry::log::error_chain;

use crate::asked::asked;
use crate::taken::{RowsError, note_amounts, open, wait_after};

/// Named keys that the query did not return are recorded in chunks of this size.
const CHUNK_KEYS: usize = 8192;

#[derive(Debug, thiserror::Error)]
pub enum SkipError {
    #[error(transparent)]
    Rows(#[from] RowsError),
    #[error(transparent)]
    Query(#[from] SourceError),
    #[error("the rows were not read in time")]
    Late,
    #[error("neither the query nor the ledger has any of the named keys")]
    NoMatch,
}

impl From<StoreError> for SkipError {
    fn from(error: StoreError) -> Self {
        Self::Rows(error.into())
    }
}

/// The digests of the keys that a person has named.
pub type NamedKeys = HashSet<Uuid>;

pub struct Skip<'a> {
    pub destination: &'a Destination,
    pub ledger: &'a Ledger,
    pub scope: &'a BTreeMap<String, String>,
    /// Without named keys, all rows are recorded.
    pub only: Option<NamedKeys>,
    /// Who decides, and why. A dry run has none, and writes nothing.
    pub decision: Option<(String, String)>,
    pub within: Duration,
    /// The person confirms that the named keys are right, even if they are unknown.
    pub anyway: bool,
}

#[derive(Debug, Clone, Default)]
pub struct SkipCounts {
    /// The rows that the query has returned, or the keys that were named.
    pub offered: u32,
    /// Those that the ledger did not already have as sent.
    pub recorded: u64,
    /// Those of the recorded rows that are in files that are not settled.
    pub unsettled: u64,
    /// The named keys that the query did not return.
    pub not_returned: u64,
    /// The keys that the query did not return, and that the ledger does not have either.
    pub unknown: Vec<Uuid>,
}

impl Skip<'_> {
    /// Records all rows or none.
    pub async fn run(self, pool: &Pool, spool: &Spool) -> Result<SkipCounts, SkipError> {
        let (batch, start) = self.begin(pool).await?;
        let done = tokio::time::timeout(self.within, self.take(pool, spool, batch, start)).await;
        let done = done.unwrap_or(Err(SkipError::Late));
        if let (Err(_), Some(batch)) = (&done, batch)
            && let Err(error) = rows::abandon_skip(pool, batch).await
        {
            tracing::warn!(%error, "a failed skip could not be rolled back now; it will be when it expires");
        }
        done
    }

    /// Returns the batch, unless this is a dry run, and the value of `:delivered_until`.
    async fn begin(&self, pool: &Pool) -> Result<(Option<i64>, OffsetDateTime), RowsError> {
        let (version, name) = (self.destination.version(), &self.ledger.query);
        let rules = &version.rows.queries;
        let has_the_key = rules.get(name).is_some_and(|rule| rule.row_key == self.ledger.row_key);
        let parameters = version.query_parameters.get(name).filter(|_| has_the_key).ok_or(RowsError::OtherRules)?;
        let query = asked(parameters, &self.scope.clone().into_iter().collect());
        let Some((by, reason)) = self.decision.clone() else {
            return Ok((None, decisions::next_start(pool, self.ledger.id, &query.scope).await?));
        };
        let taker = Taker::Skip { by, reason, within: self.within };
        let asked = BTreeMap::from([(name.clone(), query)]);
        let new = NewBatches { destination: self.destination.id, rules, asked, taker: &taker };
        loop {
            match rows::begin(pool, &new).await? {
                Beginning::Begun(batches) => {
                    let begun = batches.get(name).ok_or(RowsError::OtherRules)?;
                    return Ok((Some(begun.batch), begun.delivered_until));
                }
                Beginning::Again => {}
                Beginning::OtherRules => return Err(RowsError::OtherRules),
                Beginning::Unrepeatable => return Err(RowsError::Unrepeatable),
                Beginning::Waits => return Err(RowsError::Waits),
                Beginning::NotOwner => return Err(RowsError::NotOwner),
            }
        }
    }

    async fn take(
        &self,
        pool: &Pool,
        spool: &Spool,
        batch: Option<i64>,
        start: OffsetDateTime,
    ) -> Result<SkipCounts, SkipError> {
        let Ledger { id: ledger, query: name, secret, .. } = self.ledger;
        let recorder = Arc::new(Recorder {
            pool: pool.clone(),
            ledger: *ledger,
            batch,
            reads_status: batch.is_none() || decisions::has_unsettled_files(pool, *ledger).await?,
            unseen: self.only.clone().map(Mutex::new),
            secret: RowSecret::new(&secret.0),
            counts: Mutex::default(),
        });
        let query = FilteredQuery {
            rule: self.destination.version().rows.queries.get(name).ok_or(RowsError::OtherRules)?.clone(),
            secret: RowSecret::new(&secret.0),
            delivered_until: Zone::default().rfc_3339(start),
            taker: Arc::<Recorder>::clone(&recorder),
        };
        let filter = RowFilter::new(BTreeMap::from([(name.clone(), query)]), spool.clone());
        let (filtered, parameters) = (filter.apply(self.destination), Vec::from_iter(self.scope.clone()));
        let mut rows = filtered.open_query(name, &parameters).await?;
        while !rows.next_batch().await?.cells.is_empty() {}

        let unseen = match &recorder.unseen {
            Some(unseen) => std::mem::take(&mut *unseen.lock().await),
            None => NamedKeys::new(),
        };
        let (not_returned, mut unknown) = (Vec::from_iter(unseen), Vec::new());
        for keys in not_returned.chunks(CHUNK_KEYS) {
            unknown.extend(decisions::unknown(pool, keys).await?);
        }
        if !self.anyway && self.only.as_ref().is_some_and(|named| named.len() == unknown.len()) {
            return Err(SkipError::NoMatch);
        }
        // An unknown key may be misspelled. The intended row would then be sent, so jobs wait for a person.
        if batch.is_some() && !self.anyway && !unknown.is_empty() {
            decisions::doubt(pool, *ledger).await?;
        }
        for keys in not_returned.chunks(CHUNK_KEYS) {
            recorder.record(keys, &[], Amounts::default()).await?;
        }
        let counts = recorder.counts.lock().await.clone();
        let is_whole =
            self.only.is_none() && !filter.progress(name).has_own_start && !filter.progress(name).is_cut_short();
        if let Some(batch) = batch
            && !rows::finish(pool, batch, counts.offered, is_whole).await?
        {
            return Err(RowsError::Lost.into());
        }
        Ok(SkipCounts { not_returned: not_returned.len() as u64, unknown, ..counts })
    }
}

/// Records or counts the rows that it is offered, and passes none on.
struct Recorder {
    pool: Pool,
    ledger: i32,
    batch: Option<i64>,
    /// Whether to read the status of each row first. That takes time, so only a dry run does it, or a skip while some
    /// files are not settled.
    reads_status: bool,
    /// The named keys that the query has not returned yet.
    unseen: Option<Mutex<NamedKeys>>,
    secret: RowSecret,
    counts: Mutex<SkipCounts>,
}

impl Recorder {
    async fn record_named(&self, offer: &RowOffer, unseen: &mut NamedKeys) -> Result<(), RowsError> {
        let mut named = Vec::new();
        let (offered, mut amounts) = (offer.amounts(), Amounts::default());
        let rows = offer.keys.iter().copied().zip(offer.digests.iter().copied());
        for (place, (row, key_values)) in rows.zip(offer.words()).enumerate() {
            let key_values: Vec<_> = key_values.into_iter().collect();
            if unseen.remove(&row.0) || self.without_hyphens(&key_values).is_some_and(|key| unseen.remove(&key)) {
                named.push(row);
                amounts.values.extend(offered.values.get(place));
                amounts.currencies.extend(offered.currencies.get(place));
            }
        }
        let (keys, digests): (Vec<_>, Vec<_>) = named.into_iter().unzip();
        if keys.is_empty() { Ok(()) } else { self.record(&keys, &digests, amounts).await }
    }

    /// The digest of a key as a bank quotes it, if it has a UUID.
    fn without_hyphens(&self, key: &[&str]) -> Option<Uuid> {
        let is_uuid = |value: &&str| value.len() == uuid::fmt::Hyphenated::LENGTH && Uuid::try_parse(value).is_ok();
        let bare = |value: &&str| if is_uuid(value) { value.replace('-', "") } else { (*value).to_owned() };
        let values: Vec<_> = key.iter().any(is_uuid).then(|| key.iter().map(bare).collect())?;
        Some(self.secret.key(values.iter().map(String::as_str)))
    }

    /// Without `digests`, the rows' values are not known.
    async fn record(&self, keys: &[Uuid], digests: &[i64], amounts: Amounts<'_>) -> Result<(), RowsError> {
        let mut counts = self.counts.lock().await;
        let mut recorded = 0;
        if self.reads_status {
            let status = decisions::standing(&self.pool, self.ledger, keys, digests).await?;
            counts.unsettled += status.open.unsigned_abs();
            let changed = if digests.is_empty() { 0 } else { status.changed };
            recorded = (status.new + changed + status.open).unsigned_abs();
        }
        if let Some(batch) = self.batch {
            let taken = rows::take(&self.pool, batch, counts.offered, keys, digests, &[], &[]).await?;
            let taken = taken.ok_or(RowsError::Lost)?;
            note_amounts(&self.pool, batch, counts.offered, keys, amounts, &taken).await?;
            recorded = taken.len() as u64;
        }
        counts.recorded += recorded;
        counts.offered += u32::try_from(keys.len()).unwrap_or_default();
        Ok(())
    }
}

impl RowTaker for Recorder {
    fn open<'a>(&'a self, origin: &'a Origin, key_type: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let Some(batch) = self.batch else { return Ok(()) };
            wait_after(open(&self.pool, batch, origin, key_type).await?).map_or(Ok(()), |wait| Err(wait.to_string()))
        })
    }

    fn take<'a>(&'a self, offer: &'a RowOffer) -> BoxFuture<'a, Result<Vec<u32>, String>> {
        Box::pin(async move {
            let recorded = if let Some(unseen) = &self.unseen {
                self.record_named(offer, &mut *unseen.lock().await).await
            } else {
                self.record(&offer.keys, &offer.digests, offer.amounts()).await
            };
            recorded.map(|()| Vec::new()).map_err(|error| error_chain(&error))
        })
    }
}
