//! A proxy between the host and PostgreSQL that cuts the connection at a chosen statement, before or after its commit.
//! Variables call the proxy a `line`.
//!
//! It parses enough of the frontend/backend protocol to know which statement is run. A statement is identified by the
//! comment on its first line, `-- store::NAME`, even when the client only names a prepared statement.
//!
//! Requests are forwarded a batch at a time (up to Sync or a simple query), so after a cut before a statement, none of its
//! batch has reached the server. For a cut after it, the response is held back up to `ReadyForQuery`, which the server
//! sends after the commit. The proxy runs on its own thread and does not support TLS. It can rewrite statements as they
//! pass.

mod carry;
pub mod mutants;
mod orders;
mod statements;
mod wire;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
pub use orders::{Fault, Moment, Struck};
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;
use waybill_embedded::postgres::{Address, SUPERUSER};
use waybill_rules::job::status::Role;
use waybill_store::{ConnectOptions, Pool, connect};

use crate::{Database, wait};

/// Returns a replacement for a statement's text, or `None` to leave it as it is.
pub type Rewrite = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// Forwards connections until it is dropped.
#[derive(Debug)]
pub struct Proxy {
    /// The statement timeout of the pools that connect through the proxy.
    pub statement_timeout: Duration,
    address: Address,
    orders: Arc<orders::Orders>,
    stop: CancellationToken,
    /// Holds the socket; removed last.
    _directory: tempfile::TempDir,
}

impl Proxy {
    /// Starts a proxy in front of the PostgreSQL at this address.
    pub fn start(server: &Address, rewrite: Option<Rewrite>) -> anyhow::Result<Self> {
        // A socket's path must be short, and a path below the repository may be too long.
        let directory = tempfile::Builder::new().prefix("waybill-line-").tempdir()?;
        let listener = std::os::unix::net::UnixListener::bind(socket(directory.path(), server.port))
            .context("listening between host and database")?;
        listener.set_nonblocking(true)?;
        let (orders, stop) = (Arc::new(orders::Orders::default()), CancellationToken::new());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let carrying = forward(listener, socket(&server.socket_directory, server.port), Arc::clone(&orders), rewrite);
        let told = stop.clone();
        std::thread::Builder::new().name("proxy".to_owned()).spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    () = told.cancelled() => {}
                    ended = carrying => if let Err(error) = ended {
                        tracing::error!(%error, "the line between host and database ended");
                    },
                }
            });
        })?;
        let address = Address { socket_directory: directory.path().to_owned(), port: server.port };
        Ok(Self { statement_timeout: Duration::from_secs(30), address, orders, stop, _directory: directory })
    }

    /// Starts a proxy in front of a test's database.
    pub fn before(database: &Database) -> anyhow::Result<Self> {
        Self::start(database.address(), None)
    }

    /// The proxy's address, which clients use in place of the database server's.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// The host's own pool for a role, connected through this proxy.
    pub async fn store(&self, database: &Database, role: Role) -> anyhow::Result<Pool> {
        let url = self.address.url(SUPERUSER, database.name());
        let options = ConnectOptions {
            acquire_timeout: wait::BOUND,
            statement_timeout: self.statement_timeout,
            ..ConnectOptions::new(url, "test-line")
        };
        connect(role, &options).await.with_context(|| format!("opening the pool of {} on the line", role.login()))
    }

    /// Injects a fault at the next execution of the statement `-- store::<statement>`.
    pub fn at(&self, statement: &str, fault: Fault) -> Struck {
        self.at_nth(statement, 1, fault)
    }

    /// Injects a fault at its `nth` execution from now on, counted from 1.
    pub fn at_nth(&self, statement: &str, nth: usize, fault: Fault) -> Struck {
        self.orders.add(statement, nth, fault)
    }

    /// Takes new connections again after [`Fault::then_refusing`].
    pub fn take_connections_again(&self) {
        self.orders.refuse(false);
    }

    /// The statements that were executed so far, in order, by name.
    pub fn executed(&self) -> Vec<String> {
        self.orders.executed()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

fn socket(directory: &Path, port: u16) -> PathBuf {
    directory.join(format!(".s.PGSQL.{port}"))
}

async fn forward(
    listener: std::os::unix::net::UnixListener,
    server: PathBuf,
    orders: Arc<orders::Orders>,
    rewrite: Option<Rewrite>,
) -> std::io::Result<()> {
    let listener = UnixListener::from_std(listener)?;
    loop {
        let (client, _) = listener.accept().await?;
        if orders.refuses() {
            continue;
        }
        let (server, orders, rewrite) = (server.clone(), Arc::clone(&orders), rewrite.clone());
        tokio::spawn(async move {
            let Ok(server) = UnixStream::connect(&server).await else { return };
            if let Err(error) = carry::carry(client, server, &orders, rewrite).await {
                tracing::debug!(%error, "a connection on the line ended");
            }
        });
    }
}
