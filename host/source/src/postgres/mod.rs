//! The driver for PostgreSQL.

mod catalog;
mod failure;
mod layout;
mod lexer;
mod origin;
mod pool;
mod row_security;
mod rows;
mod snapshot;
mod value;
mod zones;

use std::sync::Arc;

use futures::future::BoxFuture;
pub(crate) use lexer::PostgresLexer;
use snapshot::Transactions;
pub(crate) use value::conversion;

use crate::driver::{Description, Driver, Settings, Snapshot};
use crate::query::BoundQuery;
use crate::stream::StreamedRows;
use crate::{Layout, SourceError};

#[derive(Clone, Default)]
pub(crate) struct Postgres(pool::Pool);

impl Driver for Postgres {
    fn snapshot(&self, url: String, settings: Settings) -> Arc<dyn Snapshot> {
        Arc::new(Transactions::new(self.0.clone(), url, settings))
    }
}

impl Snapshot for Transactions {
    fn open<'a>(&'a self, query: &'a str, bound: BoundQuery) -> BoxFuture<'a, Result<StreamedRows, SourceError>> {
        Box::pin(async move { rows::open(query, self.for_query(query).await?, bound).await })
    }

    fn describe<'a>(&'a self, query: &'a str, bound: BoundQuery) -> BoxFuture<'a, Result<Description, SourceError>> {
        Box::pin(async move {
            let transaction = self.for_query(query).await?;
            let (columns, origin) = rows::describe(query, &transaction, &bound).await?;
            Ok(Description { columns, origin, conventions: transaction.conventions.clone() })
        })
    }

    fn layout<'a>(
        &'a self,
        query: &'a str,
        bound: BoundQuery,
        key: &'a [String],
    ) -> BoxFuture<'a, Result<Layout, SourceError>> {
        Box::pin(async move {
            let transaction = self.for_query(query).await?;
            layout::read(transaction.client(), &bound, key)
                .await
                .map_err(|error| failure::unprepared(query, &bound.sql, &error))
        })
    }
}
