//! Lets a watcher see the rows of a destination's queries as builders read them.

use std::sync::Arc;

use futures::future::BoxFuture;
use waybill_source::{Batch, Column, Rows, SourceError, Value};
use waybill_spool::Spool;

use crate::destination::Destination;
use crate::destination::open_query::OpenQuery;

pub(crate) trait RowWatcher: Send + Sync {
    /// It is called with each batch before the builder gets it.
    fn see(&self, reading: &Reading, batch: &Batch);

    /// The same for a builder that reads unpacked rows.
    fn see_unpacked(&self, reading: &Reading, rows: &[Vec<Value>]) {
        self.see(reading, &Batch::of(rows));
    }
}

/// One pass of a builder over a query. A builder can make several.
pub(crate) struct Reading {
    pub query: String,
    pub parameters: Vec<(String, String)>,
    pub columns: Vec<Column>,
    /// How many rows came before the current batch.
    pub position: u64,
}

impl Reading {
    pub fn rows_in(&self, batch: &Batch) -> u64 {
        (batch.cells.len() / self.columns.len().max(1)) as u64
    }
}

/// A copy of the destination whose rows the watcher sees.
pub(crate) fn watched(destination: &Destination, watcher: Arc<dyn RowWatcher>) -> Destination {
    destination.clone().with_source(Arc::new(WatchedQueries { source: Arc::clone(&destination.source), watcher }))
}

struct WatchedQueries {
    source: Arc<dyn OpenQuery>,
    watcher: Arc<dyn RowWatcher>,
}

impl OpenQuery for WatchedQueries {
    fn open<'a>(
        &'a self,
        query: &'a str,
        parameters: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        Box::pin(async move {
            let rows = self.source.open(query, parameters).await?;
            let (query, parameters, columns) = (query.to_owned(), parameters.to_vec(), rows.columns().to_vec());
            let reading = Reading { query, parameters, columns, position: 0 };
            Ok(Box::new(WatchedRows { reading, rows, watcher: Arc::clone(&self.watcher) }) as Box<dyn Rows>)
        })
    }

    fn snapshot_with(&self, spool: &Spool) -> Option<Arc<dyn OpenQuery>> {
        Some(Arc::new(Self { source: self.source.snapshot_with(spool)?, watcher: Arc::clone(&self.watcher) }))
    }
}

struct WatchedRows {
    reading: Reading,
    rows: Box<dyn Rows>,
    watcher: Arc<dyn RowWatcher>,
}

impl Rows for WatchedRows {
    fn columns(&self) -> &[Column] {
        self.rows.columns()
    }

    fn exact_type(&self, column: usize) -> Option<&'static str> {
        self.rows.exact_type(column)
    }

    fn next(&mut self, most: u32) -> BoxFuture<'_, Result<Vec<Vec<Value>>, SourceError>> {
        Box::pin(async move {
            let rows = self.rows.next(most).await?;
            self.watcher.see_unpacked(&self.reading, &rows);
            self.reading.position += rows.len() as u64;
            Ok(rows)
        })
    }

    fn next_batch(&mut self) -> BoxFuture<'_, Result<Batch, SourceError>> {
        Box::pin(async move {
            let batch = self.rows.next_batch().await?;
            self.watcher.see(&self.reading, &batch);
            self.reading.position += self.reading.rows_in(&batch);
            Ok(batch)
        })
    }
}
