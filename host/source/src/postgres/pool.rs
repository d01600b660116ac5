//! A destination's connections, kept for a moment between its builds.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tokio_postgres::{Client, SimpleQueryMessage};
use tokio_util::task::AbortOnDropHandle;
use waybill_postgres::{Server, Target, place};

use super::failure;
use crate::SourceError;
use crate::driver::CONNECT_WITHIN;

/// How long after its login a connection may be reused. It is short, so that the tenant's database has no idle
/// connections between exports, and a changed password or setting soon takes effect.
const KEPT_FOR: Duration = Duration::from_secs(10);

/// Limits the idle connections of all destinations together. Hundreds of them may read one database in turn, and must not
/// use up its connection slots.
static IDLE_PLACES: Semaphore = Semaphore::const_new(16);

/// Dropping it closes the connection, which ends any query on it.
#[derive(Debug)]
pub(super) struct Connection {
    pub client: Client,
    /// Which of the address's servers it leads to, counted from 0.
    pub server: usize,
    kept_until: Instant,
    _driver: AbortOnDropHandle<()>,
}

/// An idle connection, with its address.
type Idle = (String, Connection, SemaphorePermit<'static>);

#[derive(Clone, Default)]
pub(super) struct Pool(Arc<Mutex<Vec<Idle>>>);

impl Pool {
    /// An idle connection: to this server of the address, if one is named.
    pub fn take(&self, url: &str, server: Option<usize>) -> Option<Connection> {
        let fits = |its: &str, connection: &Connection| its == url && server.is_none_or(|one| one == connection.server);
        self.idle()
            .extract_if(.., |(its, connection, _)| fits(its, connection))
            .next()
            .map(|(_, connection, _)| connection)
    }

    pub fn keep(&self, url: String, connection: Connection) {
        if Instant::now() < connection.kept_until
            && let Ok(place) = IDLE_PLACES.try_acquire()
        {
            self.idle().push((url, connection, place));
        }
    }

    /// Connects to the first server that is of the kind which the address asks for, or else to the one that is named.
    /// As in psql, a refused login ends the search.
    pub async fn connect(&self, query: &str, url: &str, only: Option<usize>) -> Result<Connection, SourceError> {
        let address = waybill_postgres::parse_source(url)
            .map_err(|error| SourceError::Address { query: query.to_owned(), why: error.to_string() })?;
        let within = address.connect_timeout.unwrap_or(CONNECT_WITHIN);
        let mut failures = Vec::new();
        for target in if only.is_some() { vec![Target::Any] } else { address.target.passes() } {
            failures.clear();
            for (number, server) in address.servers.iter().enumerate() {
                if only.is_some_and(|only| only != number) {
                    continue;
                }
                let why = match tokio::time::timeout(within, Box::pin(log_in(query, server, target))).await {
                    Ok(Ok((client, driver))) => {
                        return Ok(Connection { client, server: number, kept_until: self.expire(), _driver: driver });
                    }
                    Ok(Err(SourceError::Unreachable { why, .. })) => why,
                    Ok(Err(error)) => return Err(error),
                    Err(_) => format!("no answer within {} s", within.as_secs()),
                };
                failures.push(if address.servers.len() == 1 {
                    why
                } else {
                    format!("{}: {why}", place(&server.options))
                });
            }
        }
        Err(SourceError::Unreachable { query: query.to_owned(), at: address.place(), why: failures.join("; ") })
    }

    /// Returns until when a connection that is made now may be reused, and closes it then if it is idle.
    fn expire(&self) -> Instant {
        let (pool, kept_until) = (self.clone(), Instant::now() + KEPT_FOR);
        tokio::spawn(async move {
            tokio::time::sleep_until(kept_until).await;
            pool.idle().retain(|(_, connection, _)| connection.kept_until > kept_until);
        });
        kept_until
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Idle>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Logs in at one server. One of another kind than `target` counts as unreachable.
async fn log_in(query: &str, server: &Server, target: Target) -> Result<(Client, AbortOnDropHandle<()>), SourceError> {
    let (mut config, tls) = server.client().map_err(|error| SourceError::Address {
        query: query.to_owned(),
        why: format!("its certificates cannot be used: {error}"),
    })?;
    let unconnected = |error: tokio_postgres::Error| failure::unconnected(query, place(&server.options), &error);
    let (client, mut line) = config.application_name("waybill-source").connect(tls).await.map_err(unconnected)?;
    // Awaiting the connection would log the server's notices, which may quote rows. Errors reach the query anyway.
    let driver = AbortOnDropHandle::new(tokio::spawn(async move {
        while let Some(Ok(_)) = std::future::poll_fn(|context| line.poll_message(context)).await {}
    }));
    if target != Target::Any {
        let answers = client.simple_query(Target::QUESTION).await.map_err(unconnected)?;
        let is_true = |column: usize| {
            answers.iter().any(
                |answer| matches!(answer, SimpleQueryMessage::Row(row) if matches!(row.try_get(column), Ok(Some("t")))),
            )
        };
        if let Some(why) = target.objection(is_true(0), is_true(1)) {
            return Err(SourceError::Unreachable {
                query: query.to_owned(),
                at: place(&server.options),
                why: why.to_owned(),
            });
        }
    }
    Ok((client, driver))
}
