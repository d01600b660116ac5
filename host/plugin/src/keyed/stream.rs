//! Offers the rows of one result to the ledger, and passes those that it selects to the builder.
//!
//! The work is pipelined: a task reads and hashes the next chunk while the ledger processes the current one and the builder
//! writes the previous one. The task ends when the builder drops the rows.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use waybill_source::{Batch, KeyFault, RowDigester, Rows, SourceError};
use waybill_spool::{Spool, SpoolError};

use super::duplicates::SeenKeys;
use super::offer::{FilteredQuery, Layout, RowOffer};
use super::piece_ends::PieceColumn;
use super::progress::{QueryProgress, QueryStage};
use crate::destination::batched_rows::{Batches, Shape};
use crate::sandbox::call_error::CallError;

/// A chunk ends at this number of rows or of bytes. Each costs one statement.
const CHUNK_ROWS: usize = 32_768;
const CHUNK_BYTES: usize = 4 << 20;
/// A chunk grows to the end of its last piece, but not beyond this size.
const LARGEST_CHUNK_BYTES: usize = 64 << 20;
/// The rows that were taken are passed on in batches of about this size.
const BATCH_BYTES: usize = 96 << 10;
/// The ledger stores positions in 31 bits.
const MOST_ROWS: u32 = 2_000_000_000;

/// One query during one build.
pub(super) struct Filtering {
    pub name: String,
    pub query: FilteredQuery,
    pub layout: OnceLock<Layout>,
    progress: Mutex<QueryProgress>,
    fault: Arc<OnceLock<CallError>>,
}

impl Filtering {
    pub fn new(name: String, query: FilteredQuery, fault: Arc<OnceLock<CallError>>) -> Arc<Self> {
        Arc::new(Self { name, query, layout: OnceLock::new(), progress: Mutex::default(), fault })
    }

    pub fn progress(&self) -> MutexGuard<'_, QueryProgress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The first eight bytes of each row's key digest, sorted.
    pub async fn keys_of(&self, rows: Box<dyn Rows>) -> Result<Vec<u64>, SourceError> {
        let mut all = Vec::new();
        self.digests_of(rows, |key, _| all.push(key)).await?;
        all.sort_unstable();
        Ok(all)
    }

    /// Reads all rows, and passes on the first eight bytes of each one's key digest, and the digest of its values.
    pub async fn digests_of(&self, mut rows: Box<dyn Rows>, mut each: impl FnMut(u64, i64)) -> Result<(), SourceError> {
        let mut digester = self.digester(rows.as_ref())?;
        loop {
            let (batch, mut keys, mut digests) = (rows.next_batch().await?, Vec::new(), Vec::new());
            if batch.cells.is_empty() {
                return Ok(());
            }
            digester.add(&batch, &mut keys, &mut digests).map_err(|fault| self.refuse(fault))?;
            for (key, digest) in keys.iter().zip(digests) {
                each(key.as_u64_pair().0, digest);
            }
        }
    }

    fn digester(&self, rows: &dyn Rows) -> Result<RowDigester, SourceError> {
        RowDigester::new(self.query.secret.clone(), &self.query.rule.row_key, rows.columns())
            .map_err(|fault: KeyFault| self.refuse(fault))
    }

    /// Starts to filter the rows. If they were read from before the usual lower bound, `usual` has the keys that
    /// [`Self::keys_of`] found with the usual one.
    pub async fn start(
        self: &Arc<Self>,
        rows: Box<dyn Rows>,
        has_own_start: bool,
        usual: Option<Vec<u64>>,
        piece_column: Option<&str>,
        spool: Spool,
    ) -> Result<Box<dyn Rows>, SourceError> {
        if !self.progress().open() {
            return Err(self.refuse("it was opened twice, and its rows can be read only once"));
        }
        self.progress().has_own_start = has_own_start;
        let digester = self.digester(rows.as_ref())?;
        let layout = Layout::of(&self.query.rule, rows.columns()).map_err(|why| self.refuse(why))?;
        if let Some(origin) = rows.origin().cloned() {
            let key_type: Vec<_> = layout.key.iter().filter_map(|at| origin.spellings.get(*at).cloned()).collect();
            self.query
                .taker
                .open(&origin, &key_type.join(", "))
                .await
                .map_err(|why| self.fail(CallError::host(why)))?;
            self.progress().limit = origin.limit;
        }
        self.layout.get_or_init(|| layout);
        let shape = Shape::of(rows.as_ref());
        let (sender, chunks) = mpsc::channel(1);
        let piece_column = piece_column.and_then(|name| PieceColumn::find(name, rows.columns()));
        let mut reader = Reader {
            filtering: Arc::clone(self),
            rows,
            digester,
            usual,
            piece_column,
            rest: None,
            seen: SeenKeys::new(spool),
            read: 0,
        };
        let task = tokio::spawn(async move {
            let end = match reader.run(&sender).await {
                Ok(()) => reader.check_keys().await.map(|()| Vec::new()),
                Err(error) => Err(error),
            };
            // Sending fails only if the builder has gone, which is not an error.
            let _ = sender.send(end).await;
        });
        Ok(shape.with_rows_of(FilteredRows {
            filtering: Arc::clone(self),
            chunks,
            has_ended: false,
            batches: Vec::new().into_iter(),
            _task: AbortOnDropHandle::new(task),
        }))
    }

    fn refuse(&self, why: impl std::fmt::Display) -> SourceError {
        self.fail(CallError::invalid(format!("the query {:?} cannot be sent: {why}", self.name)))
    }

    fn spool_failed(&self, error: &SpoolError) -> SourceError {
        self.fail(CallError::host(error.to_string()))
    }

    /// Records the fault, and returns an error that makes the builder's call fail.
    fn fail(&self, fault: CallError) -> SourceError {
        let why = self.fault.get_or_init(|| fault).to_string();
        SourceError::BrokenOff { query: self.name.clone(), row: self.progress().read.into(), why }
    }

    /// Notes which rows of a chunk were taken, and returns them.
    fn taken_of(&self, chunk: RowOffer, positions: &[u32], columns: usize) -> Vec<Batch> {
        let mut progress = self.progress();
        progress.add(u32::try_from(chunk.keys.len()).unwrap_or_default(), positions);
        if positions.len() == chunk.keys.len() {
            return chunk.batches;
        }
        let mut taken: Vec<Batch> = Vec::new();
        for ((batch, at), _) in chunk.rows().zip(chunk.first..).filter(|(_, position)| progress.is_taken(*position)) {
            match taken.last_mut().filter(|last| last.bytes() < BATCH_BYTES) {
                Some(last) => last.append(batch, at..at + columns),
                None => taken.push(batch.slice(at..at + columns)),
            }
        }
        taken
    }
}

/// The selected rows of one chunk. An empty list marks the end, so that a task that dies cannot cause a truncated file.
type Taken = Result<Vec<Batch>, SourceError>;

struct Reader {
    filtering: Arc<Filtering>,
    rows: Box<dyn Rows>,
    digester: RowDigester,
    usual: Option<Vec<u64>>,
    piece_column: Option<PieceColumn>,
    /// Rows that were read to find the end of a piece, and that begin the next chunk.
    rest: Option<Batch>,
    seen: SeenKeys,
    read: u32,
}

impl Reader {
    async fn run(&mut self, sender: &mpsc::Sender<Taken>) -> Result<(), SourceError> {
        let (filtering, columns) = (Arc::clone(&self.filtering), self.rows.columns().len());
        let mut chunk = self.gather().await?;
        while !chunk.batches.is_empty() {
            let (positions, next) = futures::join!(filtering.query.taker.take(&chunk), self.gather());
            let positions = positions.map_err(|why| filtering.fail(CallError::host(why)))?;
            let taken = filtering.taken_of(std::mem::replace(&mut chunk, next?), &positions, columns);
            if !taken.is_empty() && sender.send(Ok(taken)).await.is_err() {
                return Err(filtering.refuse("the builder has not read all its rows"));
            }
        }
        Ok(())
    }

    async fn gather(&mut self) -> Result<RowOffer, SourceError> {
        let (mut batches, mut offer, mut bytes) = (Vec::new(), RowOffer { first: self.read, ..RowOffer::default() }, 0);
        loop {
            let is_full = offer.keys.len() >= CHUNK_ROWS || bytes >= CHUNK_BYTES;
            if is_full && (self.piece_column.is_none() || self.rest.is_some() || bytes >= LARGEST_CHUNK_BYTES) {
                break;
            }
            let mut batch = match self.rest.take() {
                Some(rest) => rest,
                None => self.rows.next_batch().await?,
            };
            if let Some((column, last)) = self.piece_column.zip(batches.last()).filter(|_| is_full)
                && let Some((own, rest)) = column.split(last, &batch)
            {
                (batch, self.rest) = (own, Some(rest));
            }
            if batch.cells.is_empty() {
                break;
            }
            self.digester.add(&batch, &mut offer.keys, &mut offer.digests).map_err(|why| self.filtering.refuse(why))?;
            bytes += batch.bytes();
            batches.push(batch);
        }
        self.read += u32::try_from(offer.keys.len()).unwrap_or_default();
        if self.read > MOST_ROWS {
            return Err(self
                .filtering
                .refuse("it returns more than two billion rows; narrow it with :delivered_until"));
        }
        if let Some(usual) = &self.usual {
            let rows = offer.keys.iter().copied().zip(offer.digests.iter().copied());
            offer.old = rows.filter(|(key, _)| usual.binary_search(&key.as_u64_pair().0).is_err()).unzip();
        }
        offer.pieces = self.piece_column.map_or_default(|column| column.numbers(&batches));
        self.seen.add(offer.first, &offer.keys).await.map_err(|error| self.filtering.spool_failed(&error))?;
        Ok(RowOffer { batches, layout: self.filtering.layout.get().cloned().unwrap_or_default(), ..offer })
    }

    async fn check_keys(self) -> Result<(), SourceError> {
        let Self { filtering, seen, .. } = self;
        if let Some([one, other]) = seen.into_duplicate().await.map_err(|error| filtering.spool_failed(&error))? {
            return Err(filtering.refuse(format!(
                "rows {} and {} have the same key ({}); if a join repeats rows, add a column to row_key that tells them apart",
                one + 1,
                other + 1,
                filtering.query.rule.row_key.join(", ")
            )));
        }
        filtering.progress().stage = QueryStage::Ended;
        Ok(())
    }
}

struct FilteredRows {
    filtering: Arc<Filtering>,
    chunks: mpsc::Receiver<Taken>,
    has_ended: bool,
    batches: std::vec::IntoIter<Batch>,
    _task: AbortOnDropHandle<()>,
}

impl Batches for FilteredRows {
    async fn next(&mut self, _columns: usize) -> Result<Batch, SourceError> {
        if self.batches.len() == 0 && !self.has_ended {
            let batches = self.chunks.recv().await.ok_or_else(|| SourceError::BrokenOff {
                query: self.filtering.name.clone(),
                row: self.filtering.progress().read.into(),
                why: "the query's result ended unexpectedly".to_owned(),
            })??;
            (self.has_ended, self.batches) = (batches.is_empty(), batches.into_iter());
        }
        Ok(self.batches.next().unwrap_or_default())
    }
}
