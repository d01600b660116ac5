//! Detects a connection pooler that passes one server connection from client to client. Settings, prepared statements,
//! locks and notifications all belong to a session, so only session pooling works with Waybill.

use std::time::Duration;

use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection, Executor, PgConnection, Row};

/// The error message for such a pooler.
pub const SHARED_SESSIONS: &str = "a connection pooler such as PgBouncer shares the database's sessions between its clients; \
    connect directly, or set pool_mode = session for this database";

/// Fails unless two clients each keep a server process of their own. The check prepares and sets nothing, so it leaves
/// no state behind for the pooler's other clients. `first` is a connection that was made with these options.
pub(crate) async fn require_own_sessions(
    first: &mut PgConnection,
    options: &PgConnectOptions,
    within: Duration,
) -> Result<(), sqlx::Error> {
    let compare = async {
        let mut second = PgConnection::connect_with(options).await?;
        let before = process(first).await?;
        let own =
            process(&mut second).await? != before && process(first).await? == before && process(first).await? == before;
        second.close().await?;
        if own { Ok(()) } else { Err(sqlx::Error::InvalidArgument(SHARED_SESSIONS.to_owned())) }
    };
    let late = |_| sqlx::Error::InvalidArgument("it did not answer in time".to_owned());
    tokio::time::timeout(2 * within, Box::pin(compare)).await.map_err(late)?
}

async fn process(connection: &mut PgConnection) -> Result<i32, sqlx::Error> {
    connection.fetch_one("SELECT pg_backend_pid()").await?.try_get(0)
}
