//! The traits that the driver for each kind of database implements.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use waybill_spool::Spool;

use crate::query::BoundQuery;
use crate::stream::StreamedRows;
use crate::{Column, Layout, Origin, SourceError};

/// The time for connecting and logging in, unless the address gives another.
pub(crate) const CONNECT_WITHIN: Duration = Duration::from_secs(15);
/// Added to the database's timeout, so that the caller's timeout, which has the better message, fires first.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(5);

pub(crate) trait Driver: Sync {
    /// Nothing is sent until the snapshot's first query, which also fixes what all of its queries see.
    fn snapshot(&self, url: String, settings: Settings) -> Arc<dyn Snapshot>;
}

/// One read-only view of a database. Several of its queries can be open at once, and their rows may outlive it.
pub(crate) trait Snapshot: Send + Sync {
    fn open<'a>(&'a self, query: &'a str, bound: BoundQuery) -> BoxFuture<'a, Result<StreamedRows, SourceError>>;

    /// Describes the query, and finds those of its errors that can be detected without reading rows.
    fn describe<'a>(&'a self, query: &'a str, bound: BoundQuery) -> BoxFuture<'a, Result<Description, SourceError>>;

    /// Looks the query's columns up in the catalog.
    fn layout<'a>(
        &'a self,
        query: &'a str,
        bound: BoundQuery,
        key: &'a [String],
    ) -> BoxFuture<'a, Result<Layout, SourceError>>;
}

pub(crate) struct Description {
    pub columns: Vec<Column>,
    /// The time zone and other settings that the query runs with, in words.
    pub conventions: String,
    pub origin: Origin,
}

/// The columns of each query's `row_key`.
pub(crate) type RowKeys = Arc<BTreeMap<String, Vec<String>>>;

/// How a destination's queries are run.
#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub time_zone: Option<String>,
    pub within: Option<Duration>,
    /// No query is opened beside another in the same snapshot.
    pub one_query: bool,
    /// A query selects by `:period_start`, so the origin must have the open transactions.
    pub has_period: bool,
    pub spool: Option<Spool>,
    pub row_keys: RowKeys,
}

impl Settings {
    /// The time after which the database itself should end a query.
    pub fn time_limit(&self) -> Option<Duration> {
        self.within.map(|within| within + TIMEOUT_MARGIN)
    }
}
