//! The named queries of a destination, as plugins and checks reach them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use waybill_source::{Described, Queries, Rows, SourceError};

/// Opens the named queries of a destination. In operation [`Queries`]; rehearsals and tests give rows of their own.
pub trait OpenQuery: Send + Sync {
    fn open<'a>(
        &'a self,
        query: &'a str,
        parameters: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>>;

    /// Has each query described by its database within this time, without running it. Rows that no database gives have nothing
    /// to try.
    fn describe(&self, _within: Duration) -> BoxFuture<'_, Vec<Described>> {
        Box::pin(async { Vec::new() })
    }

    /// The same queries on one snapshot, for a build. None where rows never change.
    fn snapshot(&self) -> Option<Arc<dyn OpenQuery>> {
        None
    }
}

impl OpenQuery for Queries {
    fn open<'a>(
        &'a self,
        query: &'a str,
        parameters: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>> {
        Queries::open(self, query, parameters)
    }

    fn describe(&self, within: Duration) -> BoxFuture<'_, Vec<Described>> {
        Queries::describe(self, within)
    }

    fn snapshot(&self) -> Option<Arc<dyn OpenQuery>> {
        Some(Arc::new(self.in_one_snapshot()))
    }
}
