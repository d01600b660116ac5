//! Reserves the rows of one build in the ledger, and records which files contain them.
//!
//! Each query with a `row_key` gets a batch in the ledger. As the builder reads the query, a filter offers each chunk
//! of rows to that batch. The batch takes (reserves) the rows that are due, and the builder sees only those.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use serde_json::Value;
use tokio::sync::Mutex;
use uuid::Uuid;
use waybill_plugin::{
    Amounts, BadRow, Destination, FilteredQuery, OutgoingFile, QueryStage, RowFilter, RowOffer, RowTaker,
};
use waybill_rules::zone::Zone;
use waybill_source::{Origin, RowSecret};
use waybill_spool::Spool;
use waybill_store::rows::balance::OldRows;
use waybill_store::rows::labels::{NewLabels, note_labels};
use waybill_store::rows::{self, Beginning, BegunQuery, NewBatches, Opening, Taker, balance, first_file, preview};
use waybill_store::{Pool, StoreError};
use waybill_telemetry::log::error_chain;

use crate::asked::{asked, earlier_period_start, passed_watermark};

/// One statement records about this many labels.
const CHUNK_LABELS: usize = 16_384;

#[derive(Debug, thiserror::Error)]
pub enum RowsError {
    #[error("the ledger could not be read or written")]
    Store(#[from] StoreError),
    #[error("the destination's row_key or send has changed, and this host has another version of them")]
    OtherRules,
    #[error("the ledger needs attention before more rows can be sent")]
    Waits,
    #[error("a query reads a replica that has not caught up, so the job waits for it and is tried again")]
    Behind,
    #[error("the job was taken over")]
    NotOwner,
    #[error(
        "a retry must contain the same rows as the earlier file, but that file was built before the destination had \
         this row_key. Nothing was sent. The earlier file may have arrived, so settle its outcome; if it did not \
         arrive and its rows were skipped, mark them to be sent again"
    )]
    Unrepeatable,
    #[error("rows reserved in the ledger were freed or lost while they were being read")]
    Lost,
    #[error("the builder did not read all rows of the query {query:?}")]
    Unread { query: String },
    #[error("the builder has labeled a row of the query {query:?} that it did not read; rows count from 0")]
    LabelWithoutRow { query: String },
    #[error("the labels of the rows could not be read back: {0}")]
    LabelsLost(String),
    #[error(
        "a retry must contain the same rows as the earlier file, but the query {query:?} now provides only {taken} of \
         those {needed}. The others have changed, were marked to be sent again, or are no longer in the result. \
         Nothing was sent. The earlier file may have arrived, so settle its outcome: if it did not arrive, its rows \
         go into the next file"
    )]
    OtherRows { query: String, taken: u32, needed: u32 },
}

/// The rows that one build takes, for each query of its destination that has a `row_key`.
pub struct TakenRows {
    pool: Pool,
    batches: BTreeMap<String, BegunQuery>,
    filter: RowFilter,
    refusal: Arc<OnceLock<Opening>>,
    /// The withdrawn rows of a set that the build has found, and has left for the next file.
    come_back: Arc<Mutex<Vec<Uuid>>>,
}

impl TakenRows {
    /// Makes the rows of files that did not arrive owed again, and begins the batches. Call it before the source's
    /// snapshot is taken, because the ledger relies on each batch having begun before its snapshot.
    pub async fn begin(
        pool: &Pool,
        destination: &Destination,
        scope: &Value,
        taker: &Taker,
        spool: &Spool,
    ) -> Result<Self, RowsError> {
        let (rules, used) = (&destination.version().rows.queries, &destination.version().query_parameters);
        let keyed = used.iter().filter(|(name, _)| rules.contains_key(*name));
        let asked = keyed.map(|(name, parameters)| (name.clone(), asked(parameters, scope))).collect();
        let new = NewBatches { destination: destination.id, rules, asked, taker };
        let batches = loop {
            match rows::begin(pool, &new).await? {
                Beginning::Begun(batches) => break batches,
                Beginning::Again => {}
                Beginning::OtherRules => return Err(RowsError::OtherRules),
                Beginning::Unrepeatable => return Err(RowsError::Unrepeatable),
                Beginning::Waits => return Err(RowsError::Waits),
                Beginning::NotOwner => return Err(RowsError::NotOwner),
            }
        };
        let (mut queries, refusal, come_back) = (BTreeMap::new(), Arc::default(), Arc::default());
        let is_set = destination.version().has_related_rows();
        for (name, rule) in rules {
            let begun = batches.get(name).ok_or(RowsError::OtherRules)?;
            let query = FilteredQuery {
                rule: rule.clone(),
                secret: RowSecret::new(&begun.secret.0),
                delivered_until: Zone::default().rfc_3339(begun.delivered_until),
                taker: Arc::new(StoredBatch {
                    pool: pool.clone(),
                    id: begun.batch,
                    secret: RowSecret::new(&begun.secret.0),
                    bad_rows: begun.bad_rows,
                    notes_rereads: begun.notes_rereads,
                    only_counts: begun.only_counts,
                    watermark: begun
                        .watermark
                        .and_then(|at| passed_watermark(used.get(name)?, begun.delivered_until, at)),
                    earlier_period_start: (new.asked.get(name))
                        .and_then(|asked| earlier_period_start(destination, asked, begun.delivered_until)),
                    refusal: Arc::clone(&refusal),
                    old_rows: if is_set { OldRows::OfSet } else { OldRows::Independent },
                    come_back: Arc::clone(&come_back),
                }),
            };
            queries.insert(name.clone(), query);
        }
        Ok(Self { pool: pool.clone(), batches, refusal, come_back, filter: RowFilter::new(queries, spool.clone()) })
    }

    pub const fn filter(&self) -> &RowFilter {
        &self.filter
    }

    /// Says why the job must wait after its build, if it must: the ledger has refused the source of a query, or is new
    /// and needs a person's decision about the rows that the build has found.
    pub async fn wait(&self) -> Result<Option<RowsError>, StoreError> {
        let mut wait = self.refusal.get().copied().and_then(wait_after);
        for (name, begun) in self.batches.iter().filter(|(_, begun)| begun.only_counts) {
            let progress = self.filter.progress(name);
            if progress.read > 0 {
                let rows = (progress.stage == QueryStage::Ended).then_some(progress.read);
                first_file::note_first_rows(&self.pool, begun.batch, rows).await?;
                wait = Some(RowsError::Waits);
            }
        }
        Ok(wait)
    }

    /// Ends the batches after the build. `reported` is the number of rows that the builder says it has written. A file
    /// whose batches have not ended is refused the authorization to send (cutoff 2).
    pub async fn finish(&self, reported: Option<u64>) -> Result<(), RowsError> {
        // A builder with several queries may count the rows of any one of them.
        let taken = self.batches.iter().map(|(name, begun)| (self.filter.progress(name).taken, begun.batch));
        if let Some(((fewest, batch), reported)) = taken.min().zip(reported.and_then(|rows| u32::try_from(rows).ok()))
            && reported < fewest
        {
            rows::note_dropped_rows(&self.pool, batch, fewest - reported).await?;
        }
        for (name, begun) in &self.batches {
            let progress = self.filter.progress(name);
            if progress.stage == QueryStage::Open {
                return Err(RowsError::Unread { query: name.clone() });
            }
            if let Some(needed) = begun.must_repeat.filter(|needed| progress.taken < *needed) {
                return Err(RowsError::OtherRows { query: name.clone(), taken: progress.taken, needed });
            }
            let is_whole = progress.stage == QueryStage::Ended && !progress.has_own_start && !progress.is_cut_short();
            if !rows::finish(&self.pool, begun.batch, progress.read, is_whole).await? {
                return Err(RowsError::Lost);
            }
        }
        let first = self.batches.values().map(|begun| begun.batch).min();
        Ok(balance::send_rows_that_came_back(&self.pool, &self.come_back.lock().await, first).await?)
    }

    /// Records the labels that the builders of these files have given to rows with a key.
    pub async fn note_labels(&self, files: &[OutgoingFile]) -> Result<(), RowsError> {
        let (mut new, mut queries) = (NewLabels::default(), BTreeMap::new());
        for file in files {
            let digest = i64::from_be_bytes(file.file.sha256().0.first_chunk().copied().unwrap_or_default());
            for (member, mut labels) in (0..).zip(file.row_labels()) {
                while let Some(report) = labels.next_report().await.map_err(RowsError::LabelsLost)? {
                    let Some((name, begun)) = self.batches.get_key_value(&report.query) else { continue };
                    let query = queries.entry(name).or_insert_with(|| {
                        // An uploaded file can replace the query's result, and its rows are not in the ledger.
                        let progress = Some(self.filter.progress(name))
                            .filter(|progress| progress.stage != QueryStage::Unopened)?;
                        Some((RowSecret::new(&begun.secret.0), progress.into_position_finder()))
                    });
                    let Some((secret, position_of)) = &*query else { continue };
                    for (row, label) in report.labels() {
                        let position = row
                            .and_then(position_of)
                            .ok_or_else(|| RowsError::LabelWithoutRow { query: name.clone() })?;
                        new.batches.push(begun.batch);
                        new.positions.push(position.cast_signed());
                        new.labels.push(label.digest(secret));
                        new.files.push(digest);
                        new.members.push(member);
                    }
                    if new.labels.len() >= CHUNK_LABELS {
                        note_labels(&self.pool, &std::mem::take(&mut new)).await?;
                    }
                }
            }
        }
        if new.labels.is_empty() { Ok(()) } else { Ok(note_labels(&self.pool, &new).await?) }
    }

    /// The positions of pieces with these numbers of rows. A destination with pieces has one query with a `row_key`.
    pub fn divide(&self, sizes: &[u64]) -> Vec<std::ops::Range<u32>> {
        self.batches.keys().next().map_or_default(|name| self.filter.progress(name).divide(sizes))
    }

    /// Records which rows are in each stored file, so that the ledger knows the rows of every job that sends that file.
    pub async fn note_files(&self, files: &[(Uuid, &OutgoingFile)]) -> Result<(), StoreError> {
        for (name, begun) in &self.batches {
            let progress = self.filter.progress(name);
            for (upload, file) in files {
                let rows = file.rows_read.as_ref().map_or(Some(0..u64::MAX), |queries| queries.get(name).cloned());
                let positions = rows.map_or(0..0, |rows| progress.positions(&rows));
                rows::note_file(&self.pool, *upload, begun.batch, positions).await?;
            }
        }
        Ok(())
    }
}

/// Checks the source and key type of a batch against its ledger.
pub(crate) async fn open(pool: &Pool, batch: i64, origin: &Origin, key_type: &str) -> Result<Opening, String> {
    let opened =
        rows::open(pool, batch, &origin.identity, key_type, origin.complete_until(), origin.replayed_until.is_some());
    opened.await.map_err(|error| error_chain(&error))
}

/// Stores the key values of those offered rows that are in `keys` and are owed or refused, so that people can list
/// them. Keys with a NUL are left out, because PostgreSQL cannot store them.
pub(crate) async fn name_rows(
    pool: &Pool,
    batch: i64,
    offer: &RowOffer,
    keys: &HashSet<Uuid>,
) -> Result<(), StoreError> {
    if keys.is_empty() {
        return Ok(());
    }
    let names: BTreeMap<_, _> = (offer.keys.iter().copied().zip(offer.words()))
        .filter(|(key, words)| keys.contains(key) && !words.concat().contains('\0'))
        .collect();
    balance::name_rows(pool, batch, &names).await
}

/// Records the amounts of the rows that a batch has taken. `keys` and `amounts` begin at the position `first`.
pub(crate) async fn note_amounts(
    pool: &Pool,
    batch: i64,
    first: u32,
    keys: &[Uuid],
    mut amounts: Amounts<'_>,
    taken: &[u32],
) -> Result<(), StoreError> {
    if amounts.values.is_empty() || taken.is_empty() {
        return Ok(());
    }
    let positions: HashSet<_> = taken.iter().collect();
    for (amount, position) in amounts.values.iter_mut().zip(first..) {
        amount.take_if(|_| !positions.contains(&position));
    }
    rows::note_amounts(pool, batch, first, keys, &amounts.values, &amounts.currencies).await
}

/// Records the values by which people can find the rows at these positions, or else all offered rows.
pub(crate) async fn note_search_terms(
    pool: &Pool,
    batch: i64,
    secret: &RowSecret,
    offer: &RowOffer,
    positions: Option<&[u32]>,
) -> Result<(), StoreError> {
    let columns = offer.search_columns();
    if columns.is_empty() || positions.is_some_and(<[u32]>::is_empty) {
        return Ok(());
    }
    let positions: Option<HashSet<_>> = positions.map(|all| all.iter().collect());
    let terms = offer.search_terms(secret, |place| positions.as_ref().is_none_or(|all| all.contains(&place)));
    rows::search::note_terms(pool, batch, &columns, &terms).await
}

/// The error with which the caller must stop after this result of [`open`], if any.
pub(crate) const fn wait_after(opening: Opening) -> Option<RowsError> {
    match opening {
        Opening::Open => None,
        Opening::Waits => Some(RowsError::Waits),
        Opening::Behind => Some(RowsError::Behind),
    }
}

/// The batch of one query, to which the filter offers that query's rows.
struct StoredBatch {
    pool: Pool,
    id: i64,
    secret: RowSecret,
    bad_rows: u64,
    notes_rereads: bool,
    only_counts: bool,
    watermark: Option<String>,
    earlier_period_start: Option<String>,
    refusal: Arc<OnceLock<Opening>>,
    old_rows: OldRows,
    come_back: Arc<Mutex<Vec<Uuid>>>,
}

impl StoredBatch {
    /// Beyond the usual lookback, a build takes only rows that are owed or withdrawn. This returns the others, and
    /// stores the keys of those that wait for a person.
    async fn report_old_rows(&self, offer: &RowOffer) -> Result<Vec<Uuid>, StoreError> {
        if offer.old.0.is_empty() {
            return Ok(Vec::new());
        }
        let reported = balance::report_old_rows(&self.pool, self.id, &offer.old, self.old_rows).await?;
        self.come_back.lock().await.extend(reported.come_back);
        let mut too_old: HashSet<_> = reported.unsent.into_iter().collect();
        too_old.extend(self.report_incomplete_pieces(offer, &too_old).await?);
        name_rows(&self.pool, self.id, offer, &too_old).await?;
        Ok(too_old.into_iter().collect())
    }

    /// Makes the old rows of each piece wait for one decision, if the build could take some but not those in `too_old`.
    async fn report_incomplete_pieces(
        &self,
        offer: &RowOffer,
        too_old: &HashSet<Uuid>,
    ) -> Result<Vec<Uuid>, StoreError> {
        let incomplete = Vec::from_iter(offer.in_pieces_of(too_old));
        if incomplete.is_empty() {
            return Ok(Vec::new());
        }
        let waiting = offer.in_pieces_of(&preview::owed(&self.pool, &incomplete).await?.into_iter().collect());
        let (keys, digests) = &offer.old;
        let old = keys.iter().copied().zip(digests.iter().copied()).filter(|(key, _)| waiting.contains(key)).unzip();
        Ok(balance::report_old_rows(&self.pool, self.id, &old, OldRows::OfIncompletePieces).await?.unsent)
    }

    /// Records that the query still returns these rows, so that a purge keeps their keys. Rows beyond the usual
    /// lookback are left out, because the query stops reading that far back once they are purged.
    async fn note_rereads(&self, offer: &RowOffer, taken: &[u32]) -> Result<(), StoreError> {
        if !self.notes_rereads || taken.len() == offer.keys.len() {
            return Ok(());
        }
        let old: HashSet<_> = offer.old.0.iter().collect();
        let keys: Vec<_> = offer.keys.iter().copied().filter(|key| !old.contains(key)).collect();
        rows::note_rereads(&self.pool, self.id, &keys).await
    }

    async fn store(&self, offer: &RowOffer) -> Result<Vec<u32>, RowsError> {
        if self.only_counts {
            return Ok(Vec::new());
        }
        let too_old = self.report_old_rows(offer).await?;
        let taken = rows::take(&self.pool, self.id, offer.first, &offer.keys, &offer.digests, &too_old, &offer.pieces)
            .await?
            .ok_or(RowsError::Lost)?;
        self.note_rereads(offer, &taken).await?;
        note_search_terms(&self.pool, self.id, &self.secret, offer, Some(&taken)).await?;
        let times = offer.creation_times();
        let latest = taken.iter().filter_map(|position| times.get((position - offer.first) as usize)).max();
        if let Some(latest) = latest.filter(|time| !time.is_empty()) {
            rows::note_latest_creation(&self.pool, self.id, latest).await?;
        }
        note_amounts(&self.pool, self.id, offer.first, &offer.keys, offer.amounts(), &taken).await?;
        Ok(taken)
    }
}

impl RowTaker for StoredBatch {
    fn open<'a>(&'a self, origin: &'a Origin, key_type: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let opening = open(&self.pool, self.id, origin, key_type).await?;
            let Some(wait) = wait_after(opening) else { return Ok(()) };
            self.refusal.get_or_init(|| opening);
            Err(wait.to_string())
        })
    }

    fn take<'a>(&'a self, offer: &'a RowOffer) -> BoxFuture<'a, Result<Vec<u32>, String>> {
        Box::pin(async move { self.store(offer).await.map_err(|error| error_chain(&error)) })
    }

    fn watermark(&self) -> Option<&str> {
        self.watermark.as_deref()
    }

    fn earlier_period_start(&self) -> Option<&str> {
        self.earlier_period_start.as_deref()
    }

    fn known_bad_rows(&self) -> u64 {
        self.bad_rows
    }

    fn note_bad_rows<'a>(&'a self, bad: &'a [BadRow], are_left_out: bool) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let noted = rows::note_bad_rows(&self.pool, self.id, bad, are_left_out).await;
            noted.map_err(|error| error_chain(&error))?.then_some(()).ok_or_else(|| RowsError::Lost.to_string())
        })
    }
}
