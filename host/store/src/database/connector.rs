//! Keeps an sqlx pool pointed at the primary, with the current password and certificates.
//!
//! An sqlx pool knows one server and one password, reads its certificates once, and has no hook that runs before it
//! connects. So these are brought up to date here, each time before a connection is taken from it.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use sqlx::pool::PoolConnection;
use sqlx::postgres::{PgPool, PgPoolOptions};
use sqlx::{Connection as _, Postgres};
use tokio::time::Instant;
use waybill_postgres::place;

use super::login::{Login, Secrets};
use super::servers::{self, Servers};

/// How long to wait for the last known primary before the other servers are asked.
const PATIENCE: Duration = Duration::from_secs(1);
/// The pause between two searches while no server is the primary.
const SEARCH_AGAIN: Duration = Duration::from_millis(200);

pub(crate) struct Connector {
    /// Each of its new connections must pass [`servers::Requirement::check`].
    pub pool: PgPool,
    login: Arc<Login>,
    known: Mutex<Known>,
    was_refused: AtomicBool,
}

#[derive(Clone)]
struct Known {
    /// The URL and password that were read last. `None` if a file could not be read.
    secrets: Option<Secrets>,
    /// The servers according to the last usable URL and password.
    servers: Arc<Servers>,
    tls_files_modified: Vec<Option<SystemTime>>,
}

impl Connector {
    pub fn new(pool: PgPool, login: Login, secrets: Secrets, servers: Servers) -> Self {
        let tls_files_modified = servers.tls_files_modified();
        let known = Known { secrets: Some(secrets), servers: Arc::new(servers), tls_files_modified };
        Self { pool, login: Arc::new(login), known: Mutex::new(known), was_refused: false.into() }
    }

    /// A connector for one connection outside this pool, which is opened when it is asked for.
    pub fn apart(&self) -> Self {
        let known = self.known();
        let requirement = known.servers.requirement();
        let pool = PgPoolOptions::new()
            .after_connect(move |connection, _| Box::pin(requirement.check(connection)))
            .max_connections(1)
            .max_lifetime(None)
            .idle_timeout(None)
            .acquire_timeout(self.pool.options().get_acquire_timeout())
            .connect_lazy_with((*self.pool.connect_options()).clone());
        Self { pool, login: Arc::clone(&self.login), known: Mutex::new(known.clone()), was_refused: false.into() }
    }

    /// The longest wait for a connection. It leaves time to try every server.
    pub fn within(&self) -> Duration {
        let (one, servers) = (self.pool.options().get_acquire_timeout(), Arc::clone(&self.known().servers));
        if servers.only().is_some() {
            return one;
        }
        one + PATIENCE + 2 * servers.within
    }

    pub async fn acquire(&self) -> Result<PoolConnection<Postgres>, sqlx::Error> {
        let acquired = self.acquire_at_primary().await;
        self.was_refused.store(acquired.as_ref().is_err_and(servers::is_refusal), Ordering::Relaxed);
        acquired
    }

    /// True if the server refused the login when a connection was last asked for.
    pub fn was_refused(&self) -> bool {
        self.was_refused.load(Ordering::Relaxed)
    }

    async fn acquire_at_primary(&self) -> Result<PoolConnection<Postgres>, sqlx::Error> {
        let servers = self.refresh();
        if servers.only().is_none() {
            match tokio::time::timeout(PATIENCE, self.pool.acquire()).await {
                Ok(answer @ (Ok(_) | Err(sqlx::Error::PoolClosed))) => return answer,
                // The search meets the same failure again, and reports it.
                Ok(Err(_)) | Err(_) => self.find_primary(&servers).await?,
            }
        }
        self.pool.acquire().await
    }

    /// Reads the files with the URL and the password again, and looks for renewed certificates. If they are unusable,
    /// for example while one is being written, the last values are kept.
    fn refresh(&self) -> Arc<Servers> {
        let mut known = self.known();
        let (read, modified) = (self.login.secrets(), known.servers.tls_files_modified());
        if read.as_ref().ok() != known.secrets.as_ref() || modified != known.tls_files_modified {
            (known.secrets, known.tls_files_modified) = (read.as_ref().ok().cloned(), modified);
            let login = self.login.role.login();
            match read.and_then(|secrets| self.login.servers(&secrets)) {
                Ok(servers) => {
                    let last = place(&self.pool.connect_options());
                    if let Some(server) = servers.all.iter().find(|one| place(one) == last).or(servers.all.first()) {
                        self.pool.set_connect_options(server.clone());
                    }
                    known.tls_files_modified = servers.tls_files_modified();
                    known.servers = Arc::new(servers);
                    tracing::info!(login, "new connections use the changed address, password or certificate");
                }
                Err(error) => tracing::warn!(login, %error, "new connections keep the last address and password"),
            }
        }
        Arc::clone(&known.servers)
    }

    /// Points the pool at the primary. During a switchover there is none for a moment, so this waits for one.
    async fn find_primary(&self, servers: &Servers) -> Result<(), sqlx::Error> {
        let began = Instant::now();
        let (primary, connection) = loop {
            match servers.reach().await {
                Ok(found) => break found,
                Err(error) if servers::is_refusal(&error) || began.elapsed() >= servers.within => return Err(error),
                Err(_) => tokio::time::sleep(SEARCH_AGAIN).await,
            }
        };
        let at = place(primary);
        if at != place(&self.pool.connect_options()) {
            tracing::info!(login = self.login.role.login(), at, "another server is the database's primary now");
        }
        self.pool.set_connect_options(primary.clone());
        connection.close().await
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Leaves out the credentials.
impl fmt::Debug for Connector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Connector").field("pool", &self.pool).finish_non_exhaustive()
    }
}
