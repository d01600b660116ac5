//! Runs a query once and stores its rows in the spool, so that ranges of them can be read several times. It is used for the
//! parts of a split member, and for a query with a `row_key`.
//!
//! A range may be read many times, because a template reads its rows again for each count and sum, and a part that is too
//! large is built again. The rows are stored in segments, which are freed once their parts are built.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use tokio::sync::Mutex;
use waybill_source::{Batch, Rows, SourceError};
use waybill_spool::{ScratchFile, Spool, SpoolError};

use crate::destination::batched_rows::{Batches, Shape};
use crate::destination::open_query::OpenQuery;
use crate::sandbox::call_error::CallError;

/// A segment ends at this size or after this time. Each holds a file descriptor.
const SEGMENT_BYTES: u64 = 32 << 20;
const SEGMENT_TIME: std::time::Duration = std::time::Duration::from_secs(10);

/// Clones share the run.
#[derive(Clone)]
pub(crate) struct SpooledQuery {
    name: String,
    source: Arc<dyn OpenQuery>,
    spool: Spool,
    state: Arc<Mutex<State>>,
    /// A failure that was not caused by the query. It replaces whatever error the builder reports.
    fault: Arc<OnceLock<CallError>>,
}

#[derive(Default)]
struct State {
    /// The query runs once the builder has opened it, because the builder supplies the parameters.
    run: Option<Run>,
    /// The batches in the spool, in the order of their rows.
    batches: VecDeque<StoredBatch>,
    /// How many rows the query has returned so far.
    rows: u64,
    has_ended: bool,
}

struct Run {
    parameters: Vec<(String, String)>,
    rows: Box<dyn Rows>,
}

/// A batch's text, followed by its cells, at an offset of a segment.
struct StoredBatch {
    rows: Range<u64>,
    segment: ScratchFile,
    offset: u64,
    text_bytes: usize,
    bytes: usize,
}

impl SpooledQuery {
    pub fn new(name: &str, source: Arc<dyn OpenQuery>, spool: Spool, fault: Arc<OnceLock<CallError>>) -> Self {
        Self { name: name.to_owned(), source, spool, state: Arc::default(), fault }
    }

    /// Returns the destination's queries, with this query limited to the given range of rows.
    pub fn with_rows(&self, rows: Range<u64>) -> Arc<dyn OpenQuery> {
        self.with_ranges(VecDeque::from([rows]))
    }

    /// Like [`Self::with_rows`], for several ranges in their order.
    pub fn with_ranges(&self, rows: VecDeque<Range<u64>>) -> Arc<dyn OpenQuery> {
        Arc::new(PartQueries { query: self.clone(), rows })
    }

    pub fn fault(&self) -> Option<CallError> {
        self.fault.get().cloned()
    }

    /// Reads until the result is known to have `count` rows, or has ended. Returns how many it is known to have.
    pub async fn rows_at_least(&self, count: u64) -> Result<u64, CallError> {
        let mut state = self.state.lock().await;
        if state.run.is_none() {
            return Err(CallError::invalid(format!(
                "the builder did not read the query {}, so it cannot be split",
                self.name
            )));
        }
        match self.read_until(&mut state, count).await {
            Ok(()) => Ok(state.rows),
            Err(error) => Err(self.fault().unwrap_or_else(|| match error.remedy() {
                Some(remedy) => CallError::Host { what: error.to_string(), remedy },
                None => CallError::invalid(error.to_string()),
            })),
        }
    }

    /// The names of the columns. There are none until a builder has opened the query.
    pub async fn columns(&self) -> Vec<String> {
        let state = self.state.lock().await;
        state.run.iter().flat_map(|run| run.rows.columns()).map(|column| column.name.clone()).collect()
    }

    pub async fn forget_before(&self, row: u64) {
        self.state.lock().await.batches.retain(|batch| batch.rows.end > row);
    }

    async fn read_until(&self, state: &mut State, count: u64) -> Result<(), SourceError> {
        while state.rows < count && !state.has_ended {
            self.read_segment(state).await?;
        }
        Ok(())
    }

    async fn read_segment(&self, state: &mut State) -> Result<(), SourceError> {
        let mut draft = self.spool.create_scratch(u64::MAX);
        let (began, mut places) = (tokio::time::Instant::now(), Vec::new());
        while draft.bytes() < SEGMENT_BYTES && (places.is_empty() || began.elapsed() < SEGMENT_TIME) {
            let Some(run) = &mut state.run else { break };
            let (batch, columns) = (run.rows.next_batch().await?, run.rows.columns().len());
            if batch.cells.is_empty() {
                state.has_ended = true;
                break;
            }
            let (text_bytes, mut bytes) = (batch.text.len(), batch.text.into_bytes());
            bytes.extend(batch.cells.iter().flat_map(|cell| cell.to_le_bytes()));
            places.push(((batch.cells.len() / columns.max(1)) as u64, draft.bytes(), text_bytes, bytes.len()));
            draft.write(&bytes).await.map_err(|error| self.spool_failed(state, &error))?;
        }
        let segment = draft.finish_scratch().await.map_err(|error| self.spool_failed(state, &error))?;
        for (count, offset, text_bytes, bytes) in places {
            let rows = state.rows..state.rows + count;
            state.rows = rows.end;
            state.batches.push_back(StoredBatch { rows, segment: segment.clone(), offset, text_bytes, bytes });
        }
        Ok(())
    }

    /// The first rows of the range, as many as one stored batch has. It is empty at the end.
    pub async fn batch(&self, rows: Range<u64>, columns: usize) -> Result<Batch, SourceError> {
        if rows.is_empty() {
            return Ok(Batch::default());
        }
        let mut state = self.state.lock().await;
        self.read_until(&mut state, rows.start + 1).await?;
        let Some(stored) = state.batches.get(state.batches.partition_point(|batch| batch.rows.end <= rows.start))
        else {
            return Ok(Batch::default());
        };
        let cell_of = |row: u64| usize::try_from(row - stored.rows.start).unwrap_or_default() * columns;
        let (wanted, text_bytes) = (cell_of(rows.start)..cell_of(rows.end.min(stored.rows.end)), stored.text_bytes);
        let read = stored.segment.read_at(stored.offset, stored.bytes).await;
        let bytes = read.map_err(|error| self.spool_failed(&state, &error))?;
        let (text, cells) = bytes.split_at(text_bytes);
        let batch = Batch {
            text: str::from_utf8(text)
                .map_err(|error| self.failed(&state, CallError::host(error.to_string())))?
                .to_owned(),
            cells: cells.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect(),
        };
        Ok(if wanted.len() == batch.cells.len() { batch } else { batch.slice(wanted) })
    }

    fn spool_failed(&self, state: &State, error: &SpoolError) -> SourceError {
        self.failed(state, CallError::host(error.to_string()))
    }

    /// Records the fault, and returns an error that makes the builder's call fail.
    fn failed(&self, state: &State, fault: CallError) -> SourceError {
        let why = self.fault.get_or_init(|| fault).to_string();
        SourceError::BrokenOff { query: self.name.clone(), row: state.rows, why }
    }
}

struct PartQueries {
    query: SpooledQuery,
    rows: VecDeque<Range<u64>>,
}

impl OpenQuery for PartQueries {
    fn open<'a>(
        &'a self,
        name: &'a str,
        parameters: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        let query = &self.query;
        if name != query.name {
            return query.source.open(name, parameters);
        }
        Box::pin(async move {
            let mut state = query.state.lock().await;
            let run = match state.run.take() {
                Some(run) => run,
                None => Run { parameters: parameters.to_vec(), rows: query.source.open(name, parameters).await? },
            };
            let Run { parameters: first, rows } = state.run.insert(run);
            if first != parameters {
                let what = format!(
                    "the builder reads the query {name} with different parameters; a query that is split or has a row_key runs only once for a job"
                );
                return Err(query.failed(&state, CallError::invalid(what)));
            }
            Ok(Shape::of(rows.as_ref()).with_rows_of(PartRows { query: query.clone(), left: self.rows.clone() }))
        })
    }
}

struct PartRows {
    query: SpooledQuery,
    left: VecDeque<Range<u64>>,
}

impl Batches for PartRows {
    async fn next(&mut self, columns: usize) -> Result<Batch, SourceError> {
        while let Some(range) = self.left.front_mut() {
            let batch = self.query.batch(range.clone(), columns).await?;
            if !batch.cells.is_empty() {
                range.start += (batch.cells.len() / columns.max(1)) as u64;
                return Ok(batch);
            }
            self.left.pop_front();
        }
        Ok(Batch::default())
    }
}
