//! Streams a query's rows from a driver in batches.
//!
//! One task fills a short queue. It waits for the consumer, and ends when the consumer is dropped.
//!
//! At most three batches of a query are in memory: one being filled, one queued and one being consumed. A batch is
//! closed at 96 KiB and a row has at most 16 MiB, so the worst case is 96 MiB (with bytes in hex). The row that has
//! just arrived comes on top of that, because its size can be checked only after it is received.

use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use waybill_spool::{Spool, SpoolError};

use crate::{Batch, Column, Origin, Rows, SourceError, Value};

/// Bytes of values at which a batch is closed.
pub(crate) const BATCH_BYTES: usize = 96 << 10;
/// The size limit of one row, as the database sends it.
pub(crate) const ROW_BYTES: usize = 16 << 20;
const QUEUED_BATCHES: usize = 1;

pub(crate) type BatchSender = mpsc::Sender<Result<Batch, SourceError>>;

pub(crate) struct StreamedRows {
    columns: Vec<Column>,
    exact_types: Vec<&'static str>,
    pub origin: Origin,
    query: String,
    /// Ends with an empty batch. Closing without one is an error, so that a dead task cannot cause a short file.
    batches: mpsc::Receiver<Result<Batch, SourceError>>,
    ended: bool,
    handed_over: u64,
    /// Rows of the batch that was handed over only in part.
    rest: std::vec::IntoIter<Vec<Value>>,
    _reader: AbortOnDropHandle<()>,
}

impl StreamedRows {
    /// Runs `read` as a task, which must end with an error or with [`send_last`].
    pub fn start<F: Future<Output = ()> + Send + 'static>(
        query: &str,
        columns: Vec<Column>,
        exact_types: Vec<&'static str>,
        origin: Origin,
        read: impl FnOnce(BatchSender) -> F,
    ) -> Self {
        let (sender, batches) = mpsc::channel(QUEUED_BATCHES);
        Self {
            columns,
            exact_types,
            origin,
            query: query.to_owned(),
            batches,
            ended: false,
            handed_over: 0,
            rest: Vec::new().into_iter(),
            _reader: AbortOnDropHandle::new(tokio::spawn(read(sender))),
        }
    }

    /// Reads all rows into the spool, which frees the connection, and returns them as a stream from there.
    pub async fn stored(mut self, spool: Option<Spool>) -> Result<Self, SourceError> {
        let query = self.query.clone();
        let failed = move |row: u64, error: SpoolError| SourceError::BrokenOff {
            query: query.clone(),
            row,
            why: format!("the host could not store its rows: {error}"),
        };
        let spool = spool.map_or_else(|| Spool::open(&std::env::temp_dir()), Ok);
        let mut draft = spool.and_then(|spool| spool.create(u64::MAX)).map_err(|error| failed(0, error))?;
        // Each batch is stored as its text, followed by its cells.
        let mut places = Vec::new();
        while let Batch { text, cells } = self.next_batch().await?
            && !cells.is_empty()
        {
            let (text_bytes, mut bytes) = (text.len(), text.into_bytes());
            bytes.extend(cells.iter().flat_map(|cell| cell.to_le_bytes()));
            places.push((draft.bytes(), text_bytes, bytes.len()));
            draft.write(&bytes).await.map_err(|error| failed(self.handed_over, error))?;
        }
        let rows = self.handed_over;
        let file = draft.finish().await.map_err(|error| failed(rows, error))?;
        Ok(Self::start(&self.query, self.columns, self.exact_types, self.origin, |batches| async move {
            for (offset, text_bytes, length) in places {
                let batch = file.read_at(offset, length).await.map_err(|error| failed(rows, error)).map(|bytes| {
                    let (text, cells) = bytes.split_at(text_bytes);
                    Batch {
                        text: String::from_utf8_lossy(text).into_owned(),
                        cells: cells.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect(),
                    }
                });
                let has_failed = batch.is_err();
                if batches.send(batch).await.is_err() || has_failed {
                    return;
                }
            }
            send_last(&batches, Batch::default()).await;
        }))
    }
}

impl Rows for StreamedRows {
    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn origin(&self) -> Option<&Origin> {
        Some(&self.origin)
    }

    fn exact_type(&self, column: usize) -> Option<&'static str> {
        self.exact_types.get(column).copied()
    }

    fn next(&mut self, most: u32) -> BoxFuture<'_, Result<Vec<Vec<Value>>, SourceError>> {
        Box::pin(async move {
            if self.rest.len() == 0 {
                self.rest = self.next_batch().await?.rows(self.columns.len()).into_iter();
            }
            Ok(self.rest.by_ref().take(most.max(1) as usize).collect())
        })
    }

    fn next_batch(&mut self) -> BoxFuture<'_, Result<Batch, SourceError>> {
        Box::pin(async move {
            if self.rest.len() > 0 || self.ended {
                return Ok(Batch::of(std::mem::take(&mut self.rest).as_slice()));
            }
            let Some(batch) = self.batches.recv().await.transpose()? else {
                let why = "the connection ended early".to_owned();
                return Err(SourceError::Lost { query: self.query.clone(), row: self.handed_over, why });
            };
            self.ended = batch.cells.is_empty();
            self.handed_over += (batch.cells.len() / self.columns.len().max(1)) as u64;
            Ok(batch)
        })
    }
}

/// Takes the batch, and leaves an empty one of a similar capacity.
pub(crate) fn take_full(batch: &mut Batch) -> Batch {
    // The extra capacity is for the row that crosses the limit.
    let text = String::with_capacity(BATCH_BYTES + BATCH_BYTES / 8);
    let fresh = Batch { text, cells: Vec::with_capacity(batch.cells.len() * 2) };
    std::mem::replace(batch, fresh)
}

/// Sends the last rows, and then the end. Sending fails only if the consumer has gone, which is not an error.
pub(crate) async fn send_last(batches: &BatchSender, batch: Batch) {
    if !batch.cells.is_empty() {
        let _ = batches.send(Ok(batch)).await;
    }
    let _ = batches.send(Ok(Batch::default())).await;
}
