//! Asks a source database for the [`Layout`] of a query, without running the query.

use std::time::Duration;

use futures::future::BoxFuture;
use uuid::Uuid;

use crate::dialect::Drivers;
use crate::driver::Settings;
use crate::{Database, Dialect, Layout, SourceError, address, query};

/// `name` names the query in errors.
pub fn read_layout<'a>(
    name: &'a str,
    sql: &'a str,
    key: &'a [String],
    dialect: Dialect,
    database: &'a Database,
    within: Duration,
) -> BoxFuture<'a, Result<Layout, SourceError>> {
    Box::pin(async move {
        let bound = query::bind_nothing(dialect.lexer(), name, sql, Uuid::nil())?;
        let settings = Settings { within: Some(within), one_query: true, ..Settings::default() };
        let snapshot = Drivers::default().of(dialect).snapshot(address::url(name, database)?, settings);
        let layout = tokio::time::timeout(within, snapshot.layout(name, bound, key)).await;
        layout.unwrap_or_else(|_| Err(SourceError::NotDescribed { query: name.to_owned(), within }))
    })
}
