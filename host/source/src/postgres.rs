//! Streams a query's rows from PostgreSQL in batches.
//!
//! One task fills a short queue. It waits for the consumer, and ends when the consumer is dropped.
//!
//! At most three batches of a query are in memory: one being filled, one queued and one being consumed. A batch is
//! closed at 96 KiB and a row has at most 16 MiB, so the worst case is 96 MiB (with bytes in hex). The row that has
//! just arrived comes on top of that, because its size can be checked only after it is received.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use tokio::sync::mpsc;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Row, Statement};

use super::failure::{broken_off, unprepared};
use super::query::BoundQuery;
use super::snapshot::Transaction;
use super::value::{Decoder, Raw};
use super::{Column, Rows, SourceError, Value};
use crate::Batch;

/// Bytes of values at which a batch is closed.
const BATCH_BYTES: usize = 96 << 10;
const GATHER_WITHIN: std::time::Duration = std::time::Duration::from_millis(20);
/// The size limit of one row, as the database sends it.
const ROW_BYTES: usize = 16 << 20;
const QUEUED_BATCHES: usize = 1;

pub(super) struct PostgresRows {
    columns: Vec<Column>,
    decoders: Vec<Decoder>,
    query: String,
    /// Ends with an empty batch. Closing without one is an error, so that a dead task cannot cause a short file.
    batches: mpsc::Receiver<Result<Batch, SourceError>>,
    ended: bool,
    handed_over: u64,
    /// Rows of the batch that was handed over only in part.
    rest: std::vec::IntoIter<Vec<Value>>,
    reader: tokio::task::JoinHandle<()>,
}

impl Drop for PostgresRows {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

impl Rows for PostgresRows {
    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn exact_type(&self, column: usize) -> Option<&'static str> {
        self.decoders.get(column).map(|decoder| match decoder {
            Decoder::Numeric => "decimal",
            Decoder::Date => "date",
            _ => "string",
        })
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

/// Describes the result, and starts to read.
pub(super) async fn open(
    query: &str,
    transaction: Arc<Transaction>,
    bound: BoundQuery,
) -> Result<PostgresRows, SourceError> {
    let (statement, query) = (prepare(query, &transaction, &bound).await?, query.to_owned());
    let (columns, decoders) = described(&query, &statement)?;
    let (sender, batches) = mpsc::channel(QUEUED_BATCHES);
    let reader = tokio::spawn(read(query.clone(), transaction, statement, bound.values, decoders.clone(), sender));
    Ok(PostgresRows {
        columns,
        decoders,
        query,
        batches,
        ended: false,
        handed_over: 0,
        rest: Vec::new().into_iter(),
        reader,
    })
}

/// Describes the result. The query is not run.
pub(super) async fn describe(
    query: &str,
    transaction: &Transaction,
    bound: &BoundQuery,
) -> Result<Vec<Column>, SourceError> {
    let statement = prepare(query, transaction, bound).await?;
    // Rights on tables are tested only when a plan is started. Other errors may come from the missing parameters.
    let nothing: Vec<_> = bound.values.iter().map(|_| (&None::<&str> as _, Type::TEXT)).collect();
    match transaction.client().query_typed(&format!("EXPLAIN {}", bound.sql), &nothing).await {
        Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
            Err(unprepared(query, &bound.sql, &error))
        }
        Ok(_) | Err(_) => Ok(described(query, &statement)?.0),
    }
}

async fn prepare(query: &str, transaction: &Transaction, bound: &BoundQuery) -> Result<Statement, SourceError> {
    let prepared = transaction.client().prepare_typed(&bound.sql, &vec![Type::TEXT; bound.values.len()]).await;
    let statement = prepared.map_err(|error| unprepared(query, &bound.sql, &error))?;
    // For a type of the database's own, the library prepares statements that it never closes.
    let types = statement.columns().iter().map(tokio_postgres::Column::type_).chain(statement.params());
    transaction.reusable.fetch_and(types.map(Type::oid).all(|oid| Type::from_oid(oid).is_some()), Ordering::SeqCst);
    Ok(statement)
}

fn described(query: &str, statement: &Statement) -> Result<(Vec<Column>, Vec<Decoder>), SourceError> {
    let mut columns = Vec::new();
    let mut decoders = Vec::new();
    for column in statement.columns() {
        let Some(decoder) = Decoder::of(column.type_()) else {
            return Err(SourceError::UnsupportedType {
                query: query.to_owned(),
                column: column.name().to_owned(),
                of: super::value::type_name(column.type_()),
            });
        };
        columns.push(Column { name: column.name().to_owned(), of: decoder.word().to_owned() });
        decoders.push(decoder);
    }
    Ok((columns, decoders))
}

async fn read(
    query: String,
    transaction: Arc<Transaction>,
    statement: Statement,
    values: Vec<String>,
    decoders: Vec<Decoder>,
    batches: mpsc::Sender<Result<Batch, SourceError>>,
) {
    let mut done: u64 = 0;
    let started = transaction.client().query_raw(&statement, values).await;
    let mut rows = Box::pin(futures::stream::iter([started]).try_flatten());
    let mut batch = Batch::default();
    loop {
        let next = match rows.next().now_or_never() {
            Some(next) => Some(next),
            None if batch.cells.is_empty() => Some(rows.next().await),
            // A slow query does not hold back what was gathered.
            None => tokio::time::timeout(GATHER_WITHIN, rows.next()).await.ok(),
        };
        let read = match &next {
            None => Ok(()),
            Some(None) => break,
            Some(Some(Ok(row))) => {
                done += 1;
                read_row(&query, done, row, &decoders, &mut batch)
            }
            Some(Some(Err(error))) => Err(broken_off(&query, done, error)),
        };
        if read.is_err() || next.is_none() || batch.bytes() >= BATCH_BYTES {
            let failed = read.is_err();
            // The extra capacity is for the row that crosses the limit.
            let fresh = Batch {
                text: String::with_capacity(BATCH_BYTES + BATCH_BYTES / 8),
                cells: Vec::with_capacity(batch.cells.len() * 2),
            };
            if batches.send(read.map(|()| std::mem::replace(&mut batch, fresh))).await.is_err() || failed {
                return;
            }
        }
    }
    // The statement is closed before anything else is sent.
    drop((rows, statement));
    transaction.idle.store(true, Ordering::SeqCst);
    drop(transaction);
    // Sending fails only if the consumer has gone, which is not an error.
    if !batch.cells.is_empty() {
        let _ = batches.send(Ok(batch)).await;
    }
    let _ = batches.send(Ok(Batch::default())).await;
}

fn read_row(query: &str, number: u64, row: &Row, decoders: &[Decoder], batch: &mut Batch) -> Result<(), SourceError> {
    let unreadable = |at: usize, why: String| SourceError::Unreadable {
        query: query.to_owned(),
        row: number,
        column: row.columns().get(at).map(|column| column.name().to_owned()).unwrap_or_default(),
        why,
    };
    let raw = |at: usize| row.try_get::<_, Option<Raw<'_>>>(at).map_err(|error| unreadable(at, error.to_string()));
    // Each value has four bytes of length before it.
    let whole = row.raw_size_bytes().saturating_sub(4 * decoders.len());
    if whole > ROW_BYTES {
        let largest = (0..decoders.len()).max_by_key(|at| raw(*at).ok().flatten().map(|raw| raw.0.len())).unwrap_or(0);
        return Err(unreadable(
            largest,
            format!(
                "the row has {whole} bytes, most of them in this column, and the limit is {ROW_BYTES} (16 MiB); select less, or split it into several rows in the query"
            ),
        ));
    }
    for (at, decoder) in decoders.iter().enumerate() {
        match raw(at)? {
            None => batch.push(&Value::Null),
            Some(raw) => decoder.read(raw.0, batch).map_err(|why| unreadable(at, why))?,
        }
    }
    Ok(())
}
