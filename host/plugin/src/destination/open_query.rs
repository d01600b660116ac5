//! The trait through which plugins and checks open a destination's named queries.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use waybill_source::{Described, Origin, Queries, Rows, SourceError};
use waybill_spool::Spool;

/// Opens a destination's named queries. A host uses [`Queries`]; rehearsals and tests supply their own rows.
pub trait OpenQuery: Send + Sync {
    fn open<'a>(
        &'a self,
        query: &'a str,
        parameters: &'a [(String, String)],
    ) -> BoxFuture<'a, Result<Box<dyn Rows>, SourceError>>;

    /// Asks the database to describe each query without running it. A source without a database returns nothing.
    fn describe(&self, _within: Duration) -> BoxFuture<'_, Vec<Described>> {
        Box::pin(async { Vec::new() })
    }

    /// Like [`Self::describe`], and also returns each query's origin: which database it is, and how current.
    #[doc(hidden)]
    fn examine(&self, within: Duration) -> BoxFuture<'_, Vec<(Described, Option<Origin>)>> {
        Box::pin(async move { self.describe(within).await.into_iter().map(|one| (one, None)).collect() })
    }

    /// A hash that is equal for two sources if [`Self::describe`] returns the same for both.
    #[doc(hidden)]
    fn fingerprint(&self) -> u64 {
        0
    }

    /// Returns a copy whose queries share one snapshot, or `None` if the rows never change.
    fn snapshot(&self) -> Option<Arc<dyn OpenQuery>> {
        None
    }

    /// Like [`Self::snapshot`], with the spool in which the source may store rows. Builds call this one.
    #[doc(hidden)]
    fn snapshot_with(&self, _spool: &Spool) -> Option<Arc<dyn OpenQuery>> {
        self.snapshot()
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

    fn examine(&self, within: Duration) -> BoxFuture<'_, Vec<(Described, Option<Origin>)>> {
        Queries::examine(self, within)
    }

    fn fingerprint(&self) -> u64 {
        Queries::fingerprint(self)
    }

    fn snapshot(&self) -> Option<Arc<dyn OpenQuery>> {
        Some(Arc::new(self.in_one_snapshot()))
    }

    fn snapshot_with(&self, spool: &Spool) -> Option<Arc<dyn OpenQuery>> {
        Some(Arc::new(self.in_one_snapshot().storing_in(spool.clone())))
    }
}
