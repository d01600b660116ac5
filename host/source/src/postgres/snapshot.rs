//! One read-only snapshot for all queries of a build that have the same address.
//!
//! The first query begins a transaction, and later ones run in it. One that is opened while another is still being read
//! gets a second connection, which imports the snapshot. Every setting is local to its transaction, so a pooler's next
//! client inherits nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::failure;
use super::pool::{Connection, Pool};
use crate::driver::{RowKeys, Settings};
use crate::{Origin, SourceError};

/// The timeout for a trivial statement on a connection that may have died unnoticed.
const QUICK_TIMEOUT: Duration = Duration::from_secs(5);

/// The transactions that share one snapshot.
pub(super) struct Transactions {
    pool: Pool,
    url: String,
    settings: Settings,
    /// The first transaction, whose snapshot the others import.
    first: Mutex<Option<Arc<Transaction>>>,
}

pub(super) struct Transaction {
    connection: Arc<Connection>,
    url: String,
    pool: Pool,
    snapshot: String,
    pub origin: Origin,
    pub row_keys: RowKeys,
    /// Its time zone and its order of day and month, in words.
    pub conventions: String,
    /// No query runs in it, and none has failed.
    pub idle: AtomicBool,
    /// False once it has prepared statements that would outlive it.
    pub reusable: AtomicBool,
}

impl Transactions {
    pub fn new(pool: Pool, url: String, settings: Settings) -> Self {
        Self { pool, url, settings, first: Mutex::default() }
    }

    /// Returns a transaction for one query. The query must set `idle` when it has succeeded.
    pub async fn for_query(&self, query: &str) -> Result<Arc<Transaction>, SourceError> {
        let mut first = self.first.lock().await;
        match first.as_ref() {
            Some(first) if first.idle.swap(false, Ordering::SeqCst) => Ok(Arc::clone(first)),
            Some(first) => self.begin(query, Some(first.as_ref())).await,
            None => Ok(Arc::clone(first.insert(self.begin(query, None).await?))),
        }
    }

    /// Begins a transaction, with the snapshot of `first` if there is one. Only its server has that snapshot.
    async fn begin(&self, query: &str, first: Option<&Transaction>) -> Result<Arc<Transaction>, SourceError> {
        let url = self.url.clone();
        let (snapshot, server) = first.map(|first| (first.snapshot.as_str(), first.connection.server)).unzip();
        let statements = self.statements(snapshot);
        let (connection, (origin, answers)) = if let Some(kept) = self.pool.take(&url, server)
            && let Ok(Ok(answers)) =
                tokio::time::timeout(QUICK_TIMEOUT, self.start(&kept.client, first, &statements)).await
        {
            (kept, answers)
        } else {
            let new =
                crate::logins::in_turn(query, &url, &self.settings, self.pool.connect(query, &url, server)).await?;
            let answers = self
                .start(&new.client, first, &statements)
                .await
                .map_err(|error| failure::not_begun(query, snapshot.is_some(), &error))?;
            (new, answers)
        };
        let last = answers
            .iter()
            .rev()
            .find_map(|answer| if let SimpleQueryMessage::Row(row) = answer { Some(row) } else { None });
        let [snapshot, zone, style] =
            [0, 1, 2].map(|column| last.and_then(|row| row.try_get(column).ok()?).unwrap_or_default());
        Ok(Arc::new(Transaction {
            connection: Arc::new(connection),
            origin,
            row_keys: Arc::clone(&self.settings.row_keys),
            url,
            pool: self.pool.clone(),
            snapshot: snapshot.to_owned(),
            conventions: format!("the time zone {zone} and the date style {style}"),
            idle: AtomicBool::new(false),
            reusable: AtomicBool::new(true),
        }))
    }

    fn statements(&self, snapshot: Option<&str>) -> String {
        let literal = |text: &str| format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"));
        // A shorter timeout that the operator has set for the database role is kept.
        let at_most = |name: &str, time: Duration| {
            format!(
                "SELECT set_config('{name}', '{0}', true) WHERE current_setting('{name}', true)::interval NOT BETWEEN '1ms' AND '{0}ms'",
                time.as_millis()
            )
        };
        let export = if self.settings.one_query { "''" } else { "pg_export_snapshot()" };
        let statements = [
            Some("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY".to_owned()),
            snapshot.map(|id| format!("SET TRANSACTION SNAPSHOT {}", literal(id))),
            self.settings.time_zone.as_deref().map(|zone| format!("SET LOCAL timezone = {}", literal(zone))),
            self.settings.time_limit().map(|limit| at_most("statement_timeout", limit)),
            // Without this, a server that is still computing would not notice that the client has gone.
            Some(at_most("client_connection_check_interval", Duration::from_secs(2)) + " AND version() LIKE '%linux%'"),
            // A `SQL_ASCII` database would fail at the first text that is not UTF-8.
            // This way, the host can name the row.
            Some("SELECT set_config('client_encoding', 'SQL_ASCII', true) WHERE current_setting('server_encoding') = 'SQL_ASCII'".to_owned()),
            Some(format!("SELECT {export}, current_setting('timezone'), current_setting('datestyle')")),
        ];
        statements.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }

    /// Reads the server's position, and only then takes the snapshot.
    async fn start(
        &self,
        client: &Client,
        first: Option<&Transaction>,
        statements: &str,
    ) -> Result<(Origin, Vec<SimpleQueryMessage>), tokio_postgres::Error> {
        Ok(match first {
            Some(first) => (first.origin.clone(), client.simple_query(statements).await?),
            // A pooler can change the server only between two messages.
            None => (
                super::origin::read(client, self.settings.has_period).await?,
                client.simple_query(&format!("ROLLBACK; {statements}")).await?,
            ),
        })
    }
}

impl Transaction {
    pub fn client(&self) -> &Client {
        &self.connection.client
    }
}

impl Drop for Transaction {
    /// Returns a clean connection to the pool. Any other is closed mid-transaction, so that a pooler discards it too.
    fn drop(&mut self) {
        if *self.idle.get_mut()
            && *self.reusable.get_mut()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let (connection, url, pool) = (Arc::clone(&self.connection), self.url.clone(), self.pool.clone());
            runtime.spawn(async move {
                let ended = tokio::time::timeout(
                    QUICK_TIMEOUT,
                    connection.client.batch_execute("SELECT pg_advisory_unlock_all(); ROLLBACK"),
                )
                .await;
                if let (Ok(Ok(())), Some(connection)) = (ended, Arc::into_inner(connection)) {
                    pool.keep(url, connection);
                }
            });
        }
    }
}
