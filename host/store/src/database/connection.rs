//! A connection on which every wait has a time limit.
//!
//! When a database loses power, its connections stay open on our side, because sqlx sets no keepalive and waits for
//! ever. So each reply gets a little more time than the database gives a statement. A reply that does not come is an
//! I/O error, which [`StoreError::sort`](crate::database::error::StoreError::sort) treats as a lost reply.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, TryStreamExt as _};
use sqlx::pool::PoolConnection;
use sqlx::postgres::{PgConnection, PgQueryResult, PgRow, PgStatement, PgTypeInfo, Postgres};
use sqlx::{Connection as _, Describe, Either, Execute, Executor, SqlStr};
use tokio::sync::OwnedSemaphorePermit;

use super::connection_cache::{AT_ONCE, ConnectionCache, return_to_pool};

/// The time that the database gets, beyond its statement timeout, to report that timeout.
const BEYOND: Duration = Duration::from_secs(3);

/// A connection of a pool, to which it returns.
#[derive(Debug)]
pub(crate) struct Connection {
    /// `None` only while the connection is being dropped.
    pooled: Option<PoolConnection<Postgres>>,
    cache: Arc<ConnectionCache>,
    _permit: OwnedSemaphorePermit,
    /// Its last statement succeeded, and was read to its end.
    succeeded: bool,
    answers_within: Duration,
    in_transaction: bool,
}

impl Connection {
    pub(super) async fn borrow(cache: Arc<ConnectionCache>, statement_timeout: Duration) -> Result<Self, sqlx::Error> {
        let (pooled, permit) = cache.lend().await?;
        let answers_within = statement_timeout.saturating_add(BEYOND);
        Ok(Self {
            pooled: Some(pooled),
            cache,
            _permit: permit,
            succeeded: false,
            answers_within,
            in_transaction: false,
        })
    }

    async fn ask<'c, T>(
        &'c mut self,
        question: impl FnOnce(&'c mut PgConnection) -> BoxFuture<'c, Result<T, sqlx::Error>>,
    ) -> Result<T, sqlx::Error> {
        self.succeeded = false;
        let answer = within(self.answers_within, question(self.pooled.as_mut().ok_or(sqlx::Error::PoolClosed)?)).await;
        self.succeeded = answer.is_ok();
        answer
    }

    /// Begins a transaction whose statements may run longer than the pool allows.
    pub async fn begin_long(&mut self, statement_timeout: Duration) -> Result<(), sqlx::Error> {
        self.begin().await?;
        self.answers_within = statement_timeout.saturating_add(BEYOND);
        let setting = format!("SET LOCAL statement_timeout = {}", statement_timeout.as_millis());
        self.execute(sqlx::AssertSqlSafe(setting)).await.map(drop)
    }

    /// Begins a transaction. If it is not committed, dropping the connection closes it, and so rolls the transaction
    /// back.
    pub async fn begin(&mut self) -> Result<(), sqlx::Error> {
        self.in_transaction = true;
        let how = if self.cache.is_dry_run { "SAVEPOINT own" } else { "BEGIN" };
        self.execute(how).await.map(drop)
    }

    pub async fn commit(&mut self) -> Result<(), sqlx::Error> {
        self.end(if self.cache.is_dry_run { "RELEASE own" } else { "COMMIT" }).await
    }

    pub async fn rollback(&mut self) -> Result<(), sqlx::Error> {
        self.end(if self.cache.is_dry_run { "ROLLBACK TO own; RELEASE own" } else { "ROLLBACK" }).await
    }

    async fn end(&mut self, how: &'static str) -> Result<(), sqlx::Error> {
        (&mut *self).execute(how).await?;
        self.in_transaction = false;
        Ok(())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        match self.pooled.take() {
            Some(mut pooled) if self.in_transaction => pooled.close_on_drop(),
            Some(pooled) if self.succeeded => self.cache.keep(pooled),
            // This closes it, and so ends the dry run.
            Some(pooled) if self.cache.is_dry_run => drop(pooled),
            Some(pooled) => {
                // Whatever broke this connection may have broken the cached ones too.
                self.cache.return_all();
                return_to_pool(pooled);
            }
            None => {}
        }
    }
}

/// True if the server still replies on a connection that has been idle.
pub(crate) async fn answers(connection: &mut PgConnection) -> bool {
    within(AT_ONCE, connection.ping()).await.is_ok()
}

async fn within<T>(time: Duration, answer: impl Future<Output = Result<T, sqlx::Error>>) -> Result<T, sqlx::Error> {
    let late = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "the database did not answer in time").into());
    tokio::time::timeout(time, answer).await.unwrap_or_else(late)
}

impl<'c> Executor<'c> for &'c mut Connection {
    type Database = Postgres;

    fn fetch_many<'e, 'q: 'e, E>(self, query: E) -> BoxStream<'e, Result<Either<PgQueryResult, PgRow>, sqlx::Error>>
    where
        'c: 'e,
        E: 'q + Execute<'q, Postgres>,
    {
        let time = self.answers_within;
        self.succeeded = false;
        let Some(pooled) = &mut self.pooled else { return Box::pin(stream::iter([Err(sqlx::Error::PoolClosed)])) };
        Box::pin(stream::try_unfold(
            (pooled.fetch_many(query), &mut self.succeeded),
            move |(mut steps, succeeded)| async move {
                let step = within(time, steps.try_next()).await?;
                *succeeded = step.is_none();
                Ok(step.map(|step| (step, (steps, succeeded))))
            },
        ))
    }

    fn fetch_optional<'e, 'q: 'e, E>(self, query: E) -> BoxFuture<'e, Result<Option<PgRow>, sqlx::Error>>
    where
        'c: 'e,
        E: 'q + Execute<'q, Postgres>,
    {
        Box::pin(self.ask(|pooled| pooled.fetch_optional(query)))
    }

    fn prepare_with<'e>(
        self,
        sql: SqlStr,
        parameters: &'e [PgTypeInfo],
    ) -> BoxFuture<'e, Result<PgStatement, sqlx::Error>>
    where
        'c: 'e,
    {
        Box::pin(self.ask(|pooled| pooled.prepare_with(sql, parameters)))
    }

    fn describe<'e>(self, sql: SqlStr) -> BoxFuture<'e, Result<Describe<Postgres>, sqlx::Error>>
    where
        'c: 'e,
    {
        Box::pin(self.ask(|pooled| pooled.describe(sql)))
    }
}
