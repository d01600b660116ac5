//! The driver for MySQL and MariaDB.
//!
//! These servers continue in cases where PostgreSQL would fail, so the driver raises the error itself: after a warning, at
//! a date that does not exist, and after reading a table whose engine has no snapshots.
//!
//! They cannot share a snapshot between connections, and a connection carries one result at a time. So a build has one
//! connection. If its builder may open several queries, each result is first read into the spool.
//!
//! Only the server's report of the session's state tells whether a query has read a table without snapshots, also through a
//! view. Neither `mysql_async` nor sqlx asks for that report, so the driver speaks the few messages that it needs itself
//! (`wire.rs`, `login.rs`, `statement.rs`). The crate `mysql` can ask for it, but it blocks a thread, so a stop request
//! could not end a query. The price is that only two methods of login are supported.

mod address;
mod cluster;
mod failure;
#[cfg(test)]
mod fuzz;
mod layout;
mod lexer;
mod login;
mod origin;
mod rows;
mod session;
mod statement;
mod value;
mod variables;
mod wire;

use std::sync::Arc;

pub(crate) use cluster::OFFLINE_MEMBER;
use futures::future::BoxFuture;
pub(crate) use lexer::MysqlLexer;
use session::Session;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::driver::{Description, Driver, Settings, Snapshot};
use crate::query::BoundQuery;
use crate::stream::StreamedRows;
use crate::{Layout, SourceError};

pub(crate) struct Mysql;

impl Driver for Mysql {
    fn snapshot(&self, url: String, settings: Settings) -> Arc<dyn Snapshot> {
        Arc::new(SharedSession { url, settings, state: Arc::new(Mutex::new(State::NotBegun)) })
    }
}

/// The session that holds a snapshot. Queries take turns with it.
struct SharedSession {
    url: String,
    settings: Settings,
    state: Arc<Mutex<State>>,
}

enum State {
    NotBegun,
    Idle(Box<Session>),
    /// A query has the session. One that fails or is abandoned closes it, and no other session has its snapshot.
    Taken,
}

impl SharedSession {
    async fn take(&self, query: &str) -> Result<(Box<Session>, OwnedMutexGuard<State>), SourceError> {
        let mut state = Arc::clone(&self.state).lock_owned().await;
        if matches!(*state, State::NotBegun) {
            let login = Box::pin(Session::begin(query, &self.url, &self.settings));
            let session = crate::logins::in_turn(query, &self.url, &self.settings, login).await?;
            *state = State::Idle(Box::new(session));
        }
        match std::mem::replace(&mut *state, State::Taken) {
            State::Idle(session) => Ok((session, state)),
            State::NotBegun | State::Taken => Err(SourceError::Refused {
                query: query.to_owned(),
                why: "its snapshot has ended, because an earlier query of this build did not finish".to_owned(),
            }),
        }
    }
}

impl Snapshot for SharedSession {
    fn open<'a>(&'a self, query: &'a str, bound: BoundQuery) -> BoxFuture<'a, Result<StreamedRows, SourceError>> {
        Box::pin(async move {
            let (session, mut state) = self.take(query).await?;
            let rows = rows::open(query, session, bound, move |session| *state = State::Idle(session)).await?;
            if self.settings.one_query { Ok(rows) } else { rows.stored(self.settings.spool.clone()).await }
        })
    }

    fn describe<'a>(&'a self, query: &'a str, bound: BoundQuery) -> BoxFuture<'a, Result<Description, SourceError>> {
        Box::pin(async move {
            let (mut session, _state) = self.take(query).await?;
            let columns = rows::describe(query, &mut session, &bound).await?;
            Ok(Description { columns, conventions: session.conventions(), origin: session.origin.clone() })
        })
    }

    fn layout<'a>(
        &'a self,
        query: &'a str,
        bound: BoundQuery,
        key: &'a [String],
    ) -> BoxFuture<'a, Result<Layout, SourceError>> {
        Box::pin(async move {
            let (mut session, _state) = self.take(query).await?;
            layout::read(&mut session.connection, &bound.sql, key)
                .await
                .map_err(|error| failure::unprepared(query, &error))
        })
    }
}
