//! Runs a query on PostgreSQL, and packs its rows into batches.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Row, Statement};

use super::failure::{broken_off, unprepared};
use super::origin::spelling;
use super::row_security::hidden_table;
use super::snapshot::Transaction;
use super::value::{Decoder, Raw};
use super::zones;
use crate::query::BoundQuery;
use crate::stream::{BATCH_BYTES, BatchSender, ROW_BYTES, StreamedRows, send_last, take_full};
use crate::{Batch, Column, Origin, SourceError, Value};

const GATHER_WITHIN: std::time::Duration = std::time::Duration::from_millis(20);

/// Describes the result, and starts to read.
pub(super) async fn open(
    query: &str,
    transaction: Arc<Transaction>,
    bound: BoundQuery,
) -> Result<StreamedRows, SourceError> {
    let (statement, origin) = prepare(query, &transaction, &bound).await?;
    let (columns, decoders) = described(query, &statement)?;
    let exact_types = decoders.iter().copied().map(Decoder::exact_type).collect();
    Ok(StreamedRows::start(query, columns, exact_types, origin, |batches| {
        read(query.to_owned(), transaction, statement, bound.values, decoders, batches)
    }))
}

/// Describes the result. The query is not run.
pub(super) async fn describe(
    query: &str,
    transaction: &Transaction,
    bound: &BoundQuery,
) -> Result<(Vec<Column>, Origin), SourceError> {
    let (statement, origin) = prepare(query, transaction, bound).await?;
    // Rights on tables are tested only when a plan is started. Other errors may come from the missing parameters.
    let nothing: Vec<_> = bound.values.iter().map(|_| (&None::<&str> as _, Type::TEXT)).collect();
    match transaction.client().query_typed(&format!("EXPLAIN {}", bound.sql), &nothing).await {
        Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
            Err(unprepared(query, &bound.sql, &error))
        }
        Ok(_) | Err(_) => Ok((described(query, &statement)?.0, origin)),
    }
}

async fn prepare(
    query: &str,
    transaction: &Transaction,
    bound: &BoundQuery,
) -> Result<(Statement, Origin), SourceError> {
    let prepared = transaction.client().prepare_typed(&bound.sql, &vec![Type::TEXT; bound.values.len()]).await;
    let statement = prepared.map_err(|error| unprepared(query, &bound.sql, &error))?;
    // For a type of the database's own, the library prepares statements that it never closes.
    let types = statement.columns().iter().map(tokio_postgres::Column::type_).chain(statement.params());
    transaction.reusable.fetch_and(types.map(Type::oid).all(|oid| Type::from_oid(oid).is_some()), Ordering::SeqCst);
    let (client, failed) = (transaction.client(), |error| broken_off(query, 0, &error));
    if let Some(why) = hidden_table(client, bound).await.map_err(failed)? {
        return Err(SourceError::Forbidden { query: query.to_owned(), why });
    }
    // With a ledger, the balance finds the rows of such a gap.
    if !transaction.row_keys.contains_key(query)
        && let Some(why) = zones::certain_gap(client, bound).await.map_err(failed)?
    {
        return Err(SourceError::Refused { query: query.to_owned(), why });
    }
    let mut origin =
        Origin { spellings: statement.columns().iter().map(spelling).collect(), ..transaction.origin.clone() };
    origin.late_rows.extend(zones::warning(client, bound).await.map_err(failed)?);
    Ok((statement, origin))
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
    batches: BatchSender,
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
            if batches.send(read.map(|()| take_full(&mut batch))).await.is_err() || failed {
                return;
            }
        }
    }
    // The statement is closed before anything else is sent.
    drop((rows, statement));
    transaction.idle.store(true, Ordering::SeqCst);
    drop(transaction);
    send_last(&batches, batch).await;
}

fn read_row(query: &str, number: u64, row: &Row, decoders: &[Decoder], batch: &mut Batch) -> Result<(), SourceError> {
    let unreadable = |at: usize, why: String| SourceError::Unreadable {
        query: query.to_owned(),
        row: number,
        column: row.columns().get(at).map_or_default(|column| column.name().to_owned()),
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
