//! One database for each test: a clone of a migrated template, with the host's database roles.
//!
//! The template is named by a hash of `migrations/` and `sql/`. The first test process that needs it builds it, under an
//! advisory lock. A clone takes about 30 ms, and is dropped with its handle. Clones that a killed run has left behind are
//! removed by the next run.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Context;
use sha2::{Digest, Sha256};
use sqlx::postgres::{PgConnectOptions, PgPool, PgPoolOptions};
use sqlx::{AssertSqlSafe, ConnectOptions as _, Connection, Executor, PgConnection};
use tokio::sync::OnceCell;
use waybill_embedded::postgres::{Address, SUPERUSER};
use waybill_rules::job::status::Role;
use waybill_store::{ConnectOptions, Pool, connect};

use crate::proxy::{Proxy, mutants};
use crate::{clock, repository, services, wait};

/// The key of an advisory lock. Its value is arbitrary, but must be the same in all test processes.
const TEMPLATE_LOCK: i64 = 0x7761_7962_696c_6c01;
const SWEEP_LOCK: i64 = 0x7761_7962_696c_6c02;
const CLONE_PREFIX: &str = "waybill_test_";
const POOL_SIZE: u32 = 8;

#[derive(Debug)]
pub struct Database {
    name: String,
    /// Where tests connect: the server, or a proxy in front of it.
    address: Address,
    server: Address,
    /// The database is on a server that the test has started, and is removed with that server.
    goes_with_server: bool,
    /// The proxy, which only `make mutants-sql` uses.
    line: Option<Proxy>,
}

impl Database {
    /// A fresh clone of the migrated schema. Copying its files costs less than logging each page.
    pub async fn fresh() -> anyhow::Result<Self> {
        Box::pin(Self::cloned(false)).await
    }

    /// Like `fresh`, with a clock that [`Self::pass`] moves.
    pub async fn with_clock() -> anyhow::Result<Self> {
        Box::pin(Self::cloned(true)).await
    }

    /// Lets an interval such as `1 day` pass at once. The lease of an attempt that is under way then runs out too.
    pub async fn pass(&self, interval: &str) -> anyhow::Result<()> {
        let mut connection = self.options(SUPERUSER).connect().await?;
        let moved = sqlx::query(clock::ADVANCE).bind(interval).execute(&mut connection).await;
        moved.context("only a database that was made `with_clock` lets time pass")?;
        Ok(connection.close().await?)
    }

    async fn cloned(has_clock: bool) -> anyhow::Result<Self> {
        let shared = Box::pin(shared()).await?;
        let name = clone_name();
        let mut maintenance = maintenance(&shared.address).await?;
        let template =
            if has_clock { template(&mut maintenance, &shared.address, true).await? } else { shared.template.clone() };
        maintenance
            .execute(AssertSqlSafe(format!("CREATE DATABASE {name} TEMPLATE {template} STRATEGY file_copy")))
            .await
            .with_context(|| format!("cloning {template}"))?;
        maintenance.close().await?;
        if let Some(function) = mutants::function()? {
            run_script(&shared.address, &name, function).await?;
        }
        Self::of(name, &shared.address)
    }

    /// An empty database with the encoding `SQL_ASCII`, which validates no text. Old databases often have it.
    pub async fn sql_ascii() -> anyhow::Result<Self> {
        Self::empty("SQL_ASCII").await
    }

    /// A database of this encoding without any table, in a cluster that has the host's database roles.
    pub async fn empty(encoding: &str) -> anyhow::Result<Self> {
        let shared = Box::pin(shared()).await?;
        let name = clone_name();
        let mut maintenance = maintenance(&shared.address).await?;
        let create = format!("CREATE DATABASE {name} ENCODING '{encoding}' LOCALE 'C' TEMPLATE template0");
        maintenance.execute(AssertSqlSafe(create)).await.context("creating an empty database")?;
        maintenance.close().await?;
        Self::of(name, &shared.address)
    }

    fn of(name: String, server: &Address) -> anyhow::Result<Self> {
        let line = mutants::line(server)?;
        let address = line.as_ref().map_or_else(|| server.clone(), |line| line.address().clone());
        Ok(Self { name, address, server: server.clone(), goes_with_server: false, line })
    }

    /// An existing database, on a server that the test has started.
    pub fn of_server(server: &Address, name: &str) -> Self {
        let (name, address) = (name.to_owned(), server.clone());
        Self { name, server: address.clone(), address, goes_with_server: true, line: None }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Where its server listens.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// The URL for the host's configuration. Each pool fills in its own database role.
    pub fn url(&self) -> String {
        self.address.url(SUPERUSER, &self.name)
    }

    /// The host's own pool of a role, to call `waybill_store` with.
    pub async fn store(&self, role: Role) -> anyhow::Result<Pool> {
        let options = ConnectOptions { acquire_timeout: wait::BOUND, ..ConnectOptions::new(self.url(), "test") };
        connect(role, &options).await.with_context(|| format!("opening the pool of {}", role.login()))
    }

    /// For processes and proxies that connect by themselves.
    pub fn options(&self, role: &str) -> PgConnectOptions {
        options(&self.address, role).database(&self.name)
    }

    /// Connections that logged in as this role, for statements of the test's own.
    pub async fn pool(&self, role: &str) -> anyhow::Result<PgPool> {
        PgPoolOptions::new()
            .max_connections(POOL_SIZE)
            .acquire_timeout(wait::BOUND)
            .after_connect(|connection, _| {
                Box::pin(async move {
                    connection
                        .execute("SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ COMMITTED")
                        .await
                        .map(drop)
                })
            })
            .connect_with(self.options(role))
            .await
            .with_context(|| format!("logging in to {} as {role}", self.name))
    }

    /// A superuser's pool, for set-up that the host's roles may not do.
    pub async fn admin(&self) -> anyhow::Result<PgPool> {
        self.pool(SUPERUSER).await
    }

    /// Waits until the server process waits for a lock, and returns the processes that hold it: the proof that one
    /// statement really waits for another.
    pub async fn wait_until_blocked(&self, pid: i32) -> anyhow::Result<Vec<i32>> {
        let mut watching = self.options(SUPERUSER).connect().await?;
        let blockers = wait::until("a statement that waits for a lock", async || {
            let blockers: Vec<i32> =
                sqlx::query_scalar("SELECT pg_blocking_pids($1)").bind(pid).fetch_one(&mut watching).await?;
            Ok((!blockers.is_empty()).then_some(blockers))
        })
        .await?;
        watching.close().await?;
        Ok(blockers)
    }
}

/// The server process behind a connection, as `pg_blocking_pids` names it.
pub async fn backend_pid(connection: &mut PgConnection) -> anyhow::Result<i32> {
    Ok(sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(connection).await?)
}

impl Drop for Database {
    fn drop(&mut self) {
        if let Some(line) = self.line.take()
            && let Err(error) = mutants::record(&line)
        {
            tracing::error!(%error, "which statements this test covers could not be recorded");
        }
        if self.goes_with_server {
            return;
        }
        let (address, name) = (self.server.clone(), self.name.clone());
        // This needs its own runtime, because the test's may be shutting down and a drop cannot await.
        let dropped = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(drop_database(&address, &name))
        })
        .join();
        if !matches!(dropped, Ok(Ok(()))) {
            tracing::warn!(database = self.name, "a test's database stays behind until the next run sweeps it");
        }
    }
}

struct Shared {
    address: Address,
    template: String,
}

/// Runs once in each test process: finds the server, builds the template, and removes leftover clones.
async fn shared() -> anyhow::Result<&'static Shared> {
    static SHARED: OnceCell<Shared> = OnceCell::const_new();
    SHARED
        .get_or_try_init(|| async {
            let address = services::postgres().await?;
            let mut connection = maintenance(&address).await?;
            sweep(&mut connection).await?;
            let template = template(&mut connection, &address, false).await?;
            // Closing the session releases the locks.
            connection.close().await?;
            Ok(Shared { address, template })
        })
        .await
}

/// Builds the template unless another process has done so. It is renamed last, so a template with that name is always
/// complete.
async fn template(connection: &mut PgConnection, address: &Address, has_clock: bool) -> anyhow::Result<String> {
    let name = format!("waybill_template_{}{}", schema_hash()?, if has_clock { "_clock" } else { "" });
    sqlx::query("SELECT pg_advisory_lock($1)").bind(TEMPLATE_LOCK).execute(&mut *connection).await?;
    let exists: bool = sqlx::query_scalar("SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1)")
        .bind(&name)
        .fetch_one(&mut *connection)
        .await?;
    if !exists {
        let unfinished = format!("{name}_unfinished");
        for statement in
            [format!("DROP DATABASE IF EXISTS {unfinished} WITH (FORCE)"), format!("CREATE DATABASE {unfinished}")]
        {
            connection.execute(AssertSqlSafe(statement)).await?;
        }
        let url = address.url(SUPERUSER, &unfinished);
        if has_clock {
            run_script(address, &unfinished, clock::INSTALL.to_owned()).await?;
        }
        waybill_store::migrate(&url).await.context("migrating the template")?;
        connection.execute(AssertSqlSafe(format!("ALTER DATABASE {unfinished} RENAME TO {name}"))).await?;
    }
    sqlx::query("SELECT pg_advisory_unlock($1)").bind(TEMPLATE_LOCK).execute(&mut *connection).await?;
    Ok(name)
}

async fn run_script(address: &Address, database: &str, script: String) -> anyhow::Result<()> {
    let mut connection = options(address, SUPERUSER).database(database).connect().await?;
    connection.execute(AssertSqlSafe(script)).await?;
    Ok(connection.close().await?)
}

/// Drops the clones of test processes that have ended. Only one process does this at a time, and the others skip it.
async fn sweep(connection: &mut PgConnection) -> anyhow::Result<()> {
    let ours: bool =
        sqlx::query_scalar("SELECT pg_try_advisory_lock($1)").bind(SWEEP_LOCK).fetch_one(&mut *connection).await?;
    if ours {
        let names: Vec<String> = sqlx::query_scalar("SELECT datname::text FROM pg_database WHERE datname LIKE $1")
            .bind(format!("{}%", CLONE_PREFIX.replace('_', "\\_")))
            .fetch_all(&mut *connection)
            .await?;
        for name in names {
            let owner = name.strip_prefix(CLONE_PREFIX).and_then(|rest| rest.split_once('_'));
            if owner.is_some_and(|(pid, _)| !services::process_exists(pid)) {
                connection.execute(AssertSqlSafe(format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)"))).await?;
            }
        }
    }
    Ok(())
}

async fn drop_database(address: &Address, name: &str) -> anyhow::Result<()> {
    let mut connection = maintenance(address).await?;
    connection.execute(AssertSqlSafe(format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)"))).await?;
    connection.close().await?;
    Ok(())
}

async fn maintenance(address: &Address) -> anyhow::Result<PgConnection> {
    let options = options(address, SUPERUSER).database("postgres");
    tokio::time::timeout(Duration::from_secs(20), options.connect())
        .await
        .context("the tests' PostgreSQL does not answer")?
        .context("connecting to the tests' PostgreSQL")
}

fn options(address: &Address, role: &str) -> PgConnectOptions {
    PgConnectOptions::new_without_pgpass()
        .host(&address.socket_directory.to_string_lossy())
        .port(address.port)
        .username(role)
}

/// Hashes the names and contents of the files, so that any change gives a new template.
fn schema_hash() -> anyhow::Result<String> {
    let mut hash = Sha256::new();
    let folders = ["migrations", "sql"].map(|name| walkdir::WalkDir::new(repository().join(name)).sort_by_file_name());
    let files = folders.into_iter().flatten().collect::<Result<Vec<_>, _>>()?;
    for file in files.iter().filter(|file| file.file_type().is_file()) {
        let content = std::fs::read(file.path())?;
        hash.update(file.file_name().as_encoded_bytes());
        hash.update(u64::try_from(content.len())?.to_be_bytes());
        hash.update(content);
    }
    let digest = data_encoding::HEXLOWER.encode(&hash.finalize());
    Ok(digest.get(..16).unwrap_or_default().to_owned())
}

/// The name contains the process id, by which the sweep finds out whether the clone is still in use.
fn clone_name() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    format!("{CLONE_PREFIX}{}_{number}_{:08x}", std::process::id(), rand::random::<u32>())
}
