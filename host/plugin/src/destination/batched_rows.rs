//! Adapts a source that delivers only packed batches to the `Rows` interface that builders read.

use futures::future::BoxFuture;
use waybill_source::{Batch, Column, Rows, SourceError, Value};

pub(crate) trait Batches: Send {
    /// The next batch. It is empty at the end.
    fn next(&mut self, columns: usize) -> impl Future<Output = Result<Batch, SourceError>> + Send;
}

/// The columns of a result, with their database types.
pub(crate) struct Shape {
    columns: Vec<Column>,
    exact_types: Vec<Option<&'static str>>,
}

impl Shape {
    pub fn of(rows: &dyn Rows) -> Self {
        let columns = rows.columns().to_vec();
        Self { exact_types: (0..columns.len()).map(|column| rows.exact_type(column)).collect(), columns }
    }

    pub fn with_rows_of(self, batches: impl Batches + 'static) -> Box<dyn Rows> {
        Box::new(BatchedRows { shape: self, batches, unpacked: Vec::new().into_iter() })
    }
}

struct BatchedRows<B> {
    shape: Shape,
    batches: B,
    /// Rows of the batch that was handed over only in part.
    unpacked: std::vec::IntoIter<Vec<Value>>,
}

impl<B: Batches> Rows for BatchedRows<B> {
    fn columns(&self) -> &[Column] {
        &self.shape.columns
    }

    fn exact_type(&self, column: usize) -> Option<&'static str> {
        self.shape.exact_types.get(column).copied().flatten()
    }

    fn next(&mut self, most: u32) -> BoxFuture<'_, Result<Vec<Vec<Value>>, SourceError>> {
        Box::pin(async move {
            if self.unpacked.len() == 0 {
                self.unpacked = self.next_batch().await?.rows(self.shape.columns.len()).into_iter();
            }
            Ok(self.unpacked.by_ref().take(most.max(1) as usize).collect())
        })
    }

    fn next_batch(&mut self) -> BoxFuture<'_, Result<Batch, SourceError>> {
        Box::pin(async move {
            if self.unpacked.len() > 0 {
                return Ok(Batch::of(std::mem::take(&mut self.unpacked).as_slice()));
            }
            self.batches.next(self.shape.columns.len()).await
        })
    }
}
