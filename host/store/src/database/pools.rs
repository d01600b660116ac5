//! Connection pools. Each pool logs in as one database role, by which the schema's triggers decide what it may do. A
//! process opens pools only for the roles that it runs.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use sqlx::postgres::{PgConnectOptions, PgListener, PgPoolOptions};
use sqlx::{Connection as _, Executor as _, PgConnection};
use tokio_util::task::TaskTracker;
use waybill_rules::job::status::Role;

use super::connection_cache::ConnectionCache;
use super::connector::Connector;
use super::login::{Login, LoginFiles, Secrets};
use super::servers;
use crate::database::connection::{self, Connection};
use crate::database::error::StoreError;
use crate::restores::witness::Witness;

/// How to reach the database.
#[derive(Clone)]
pub struct ConnectOptions {
    /// A PostgreSQL URL. Its user name, or `{login}` within that name, is replaced by the name of the database role.
    pub url: String,
    /// The role's password, if the database asks for one.
    pub password: Option<String>,
    /// The name of this process in `pg_stat_activity`, by which an operator finds it.
    pub application: String,
    /// The maximum number of connections in this pool.
    pub connections: u32,
    /// Longest wait for a free connection, and for a new one.
    pub acquire_timeout: Duration,
    /// The time limit for one statement. The database enforces it, and the host waits only slightly longer for the
    /// reply.
    pub statement_timeout: Duration,
}

impl ConnectOptions {
    /// Options with the defaults of a host: eight connections, five seconds for a connection, thirty for a statement.
    pub fn new(url: impl Into<String>, application: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            password: None,
            application: application.into(),
            connections: 8,
            acquire_timeout: Duration::from_secs(5),
            statement_timeout: Duration::from_secs(30),
        }
    }

    /// Where the database is, for people: no user and no password.
    pub fn place(&self) -> String {
        waybill_postgres::parse(&self.url, None)
            .map_or_else(|error| format!("an invalid address ({error})"), |address| address.place())
    }
}

/// Connections of one role. Cheap to clone.
///
/// The lease keeper has a pool of its own, so that a burst of other statements never keeps a renewal waiting.
#[derive(Clone, Debug)]
pub struct Pool {
    role: Role,
    cache: Arc<ConnectionCache>,
    statement_timeout: Duration,
    writes: TaskTracker,
    witness: Arc<OnceLock<Witness>>,
}

/// Opens a pool that logs in as the role, and proves with one connection that it works.
pub async fn connect(role: Role, options: &ConnectOptions) -> Result<Pool, StoreError> {
    boxed(role, options, LoginFiles::default(), false).await
}

/// Opens a pool like [`connect`], after making sure that no pooler shares the database's sessions between clients.
pub fn connect_with_own_sessions(
    role: Role,
    options: &ConnectOptions,
    files: LoginFiles,
) -> BoxFuture<'_, Result<Pool, StoreError>> {
    boxed(role, options, files, true)
}

/// Boxes the future that connects, so that it is compiled once and does not enlarge each caller's future.
fn boxed(
    role: Role,
    options: &ConnectOptions,
    files: LoginFiles,
    checks_pooler: bool,
) -> BoxFuture<'_, Result<Pool, StoreError>> {
    let login = Login {
        role,
        given: Secrets { url: options.url.clone(), password: options.password.clone() },
        files,
        application: options.application.clone(),
        within: options.acquire_timeout,
    };
    Box::pin(async move {
        open(login, options, checks_pooler).await.map_err(|error| StoreError::never_sent("connect", error))
    })
}

async fn open(login: Login, options: &ConnectOptions, checks_pooler: bool) -> Result<Pool, sqlx::Error> {
    let secrets = login.secrets()?;
    let servers = login.servers(&secrets)?;
    let (role, statement_timeout, requirement, within) =
        (login.role, options.statement_timeout, servers.requirement(), servers.within);
    let settings = if let Some(only) = servers.only().filter(|_| !checks_pooler) {
        only.clone()
    } else {
        let (primary, mut first) = servers.reach().await?;
        if checks_pooler {
            super::pooler::require_own_sessions(&mut first, primary, within).await?;
        }
        first.close().await?;
        primary.clone()
    };
    let witness = Arc::new(OnceLock::new());
    let shared = Arc::clone(&witness);
    let inner = PgPoolOptions::new()
        .after_connect(move |connection, _| {
            let witness = shared.get().cloned();
            Box::pin(async move {
                requirement.check(connection).await?;
                prepare_session(connection, role, statement_timeout, witness).await
            })
        })
        .max_connections(options.connections)
        .acquire_timeout(within)
        // A ping before each statement would cost as much as the statement, so only idle connections are tested.
        .test_before_acquire(false)
        .before_acquire(|connection, meta| {
            Box::pin(async move { Ok(meta.idle_for < PING_AFTER_IDLE || connection::answers(connection).await) })
        })
        .connect_with(settings.clone())
        .await;
    let inner = match inner {
        Err(sqlx::Error::PoolTimedOut) => return Err(cause_of_timeout(&settings, within).await),
        inner => inner?,
    };
    let cache = ConnectionCache::of(Connector::new(inner, login, secrets, servers));
    Ok(Pool { role, cache, statement_timeout, writes: TaskTracker::new(), witness })
}

/// Turns off JIT compilation and parallel workers, because no statement of ours runs long enough to gain from them. The
/// search path equals that of our SECURITY DEFINER functions, because PostgreSQL plans statements again whenever it
/// changes.
pub(crate) const PLANNING: &str =
    "SET jit = off; SET max_parallel_workers_per_gather = 0; SET search_path = pg_catalog, public, pg_temp";

/// What each connection does before its first statement.
async fn prepare_session(
    connection: &mut PgConnection,
    role: Role,
    statement_timeout: Duration,
    witness: Option<Witness>,
) -> Result<(), sqlx::Error> {
    // Commits must be durable. This is set for the session even if the server's default is right, so that a reload of
    // the server's settings cannot weaken it.
    const DURABLE: &str = "SELECT set_config('synchronous_commit', \
        CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, false)";
    // These roles touch a few rows by index. Scans and their joins are turned off, because a query plan that was cached
    // while the queue was empty must also work for a backlog.
    let plans = if matches!(role, Role::Worker | Role::Dispatcher) {
        "SET enable_seqscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off;"
    } else {
        ""
    };
    // With `waybill.release`, the SQL of a later release can recognize this host during a rolling upgrade.
    let settings = format!(
        "SET default_transaction_isolation = 'read committed'; SET statement_timeout = {}; {PLANNING}; \
         SET idle_in_transaction_session_timeout = '30s'; SET timezone = 'UTC'; SET waybill.release = '{}'; {plans} {DURABLE}",
        statement_timeout.as_millis(),
        env!("CARGO_PKG_VERSION")
    );
    connection.execute(sqlx::AssertSqlSafe(settings)).await?;
    match witness {
        Some(witness) => witness.present(connection).await,
        None => Ok(()),
    }
}

/// Connects once more to learn why the pool timed out, because the pool's own error gives no cause.
async fn cause_of_timeout(settings: &PgConnectOptions, within: Duration) -> sqlx::Error {
    match tokio::time::timeout(within, PgConnection::connect_with(settings)).await {
        Ok(Err(error)) => error,
        Ok(Ok(_)) | Err(_) => sqlx::Error::PoolTimedOut,
    }
}

/// A connection that was idle this long may have been closed by the server or by something on the way to it.
const PING_AFTER_IDLE: Duration = Duration::from_secs(2);

impl Pool {
    /// The role that it logs in as.
    pub fn role(&self) -> Role {
        self.role
    }

    /// Makes the pool use the witness in this directory, which is the file with the host's latest publish fence. The
    /// pool checks it against the database now and on each new connection, to detect a restore, and records its own
    /// fences there.
    pub async fn keep_witness(&self, directory: &Path, installation: i64) -> Result<(), StoreError> {
        const ACT: &str = "present_witness";
        let witness = self.witness.get_or_init(|| Witness::new(directory, installation));
        witness.present(&mut *self.acquire(ACT).await?).await.map_err(|error| StoreError::sort(ACT, error))
    }

    /// Gives `work` a pool whose statements all run in one transaction, and rolls that back. Its own transactions become
    /// savepoints. What it writes stays locked until the end, so it must be quick.
    #[doc(hidden)]
    pub async fn dry_run<T>(&self, work: impl AsyncFnOnce(&Self) -> T) -> Result<T, StoreError> {
        const ACT: &str = "dry_run";
        // The lock timeout expires before PostgreSQL looks for deadlocks, so that a dry run does not cause a host's
        // transaction to be aborted.
        const BEGIN: &str =
            "BEGIN; SET LOCAL lock_timeout = '300ms'; SET LOCAL idle_in_transaction_session_timeout = '10s'";
        let cache = self.cache.for_dry_run().await.map_err(|error| StoreError::never_sent(ACT, error))?;
        let dry = Self { cache, ..self.clone() };
        dry.acquire(ACT).await?.execute(BEGIN).await.map_err(|error| StoreError::sort(ACT, error))?;
        let result = work(&dry).await;
        dry.cache.end_dry_run();
        Ok(result)
    }

    #[doc(hidden)]
    pub fn is_dry_run(&self) -> bool {
        self.cache.is_dry_run
    }

    /// Waits for writes under way, then closes every connection.
    pub async fn close(&self) {
        self.writes.close();
        self.writes.wait().await;
        self.cache.close().await;
    }

    /// True while any write is still running, even one whose caller has given up.
    pub fn is_writing(&self) -> bool {
        !self.writes.is_empty()
    }

    /// True if the database refused the pool's latest login, and does so again now.
    pub async fn is_locked_out(&self) -> bool {
        self.cache.connector.was_refused()
            && self.lend(Arc::clone(&self.cache)).await.is_err_and(|error| servers::is_refusal(&error))
    }

    pub(crate) fn witness(&self) -> Option<&Witness> {
        self.witness.get()
    }

    pub(crate) fn writes(&self) -> &TaskTracker {
        &self.writes
    }

    /// Returns a connection for one statement. After an error, nothing was sent. The box lets statements borrow it in
    /// the same way as a connection of sqlx.
    pub(crate) async fn acquire(&self, act: &'static str) -> Result<Box<Connection>, StoreError> {
        self.lend(Arc::clone(&self.cache)).await.map_err(|error| StoreError::never_sent(act, error))
    }

    /// Opens a connection outside the pool. After a lost reply, the pool's own connections may be broken too.
    pub(crate) async fn fresh(&self) -> Result<Box<Connection>, sqlx::Error> {
        self.lend(ConnectionCache::of(self.cache.connector.apart())).await
    }

    /// The future is boxed, because every statement's future would otherwise be large enough for a whole login, TLS
    /// included.
    fn lend(&self, from: Arc<ConnectionCache>) -> BoxFuture<'_, Result<Box<Connection>, sqlx::Error>> {
        Box::pin(async move { Ok(Box::new(Connection::borrow(from, self.statement_timeout).await?)) })
    }

    /// Opens a connection for notifications. It is outside the pool, so that it keeps no statement waiting. If it is
    /// lost, call this again: reconnecting by itself, it would use the same server and password, which may have
    /// changed.
    pub(crate) fn listener(&self) -> BoxFuture<'_, Result<PgListener, sqlx::Error>> {
        Box::pin(async move {
            let apart = self.cache.connector.apart();
            // The listener takes this connection from that pool.
            drop(apart.acquire().await?);
            let mut listener = PgListener::connect_with(&apart.pool).await?;
            listener.ignore_pool_close_event(true);
            listener.eager_reconnect(false);
            Ok(listener)
        })
    }
}
