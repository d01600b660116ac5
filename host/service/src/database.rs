//! Connects to the host's database, which is either configured or private.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use waybill_embedded::postgres::{self, Postgres, PostgresError, SUPERUSER, Settings};
use waybill_rules::job::status::Role;
use waybill_store::{self as store, ConnectOptions, LoginFiles, Pool};

use crate::config::{self, Config};

/// The database of a private PostgreSQL that the host's schema lives in.
const EMBEDDED_DATABASE: &str = "postgres";

/// The message for a URL with `channel_binding=require`, which is not supported.
const BINDING: &str = "channel binding is not supported for Waybill's own database, so `channel_binding` verifies \
     the server's certificate and host name instead";

pub struct Embedded {
    server: Postgres,
}

/// Starts the private PostgreSQL and brings its schema up to date.
pub async fn start_embedded(config: &Config) -> anyhow::Result<Embedded> {
    let server = Postgres::start(&Settings::new(embedded_directory(&config.directories.data))).await?;
    let embedded = Embedded { server };
    Box::pin(store::migrate(&embedded.url())).await.context("the private database was not brought up to date")?;
    Ok(embedded)
}

/// The private database's address with the superuser's login, whether it runs or not.
pub fn embedded_url(config: &Config) -> anyhow::Result<String> {
    Ok(postgres::address_of(&embedded_directory(&config.directories.data))?.url(SUPERUSER, EMBEDDED_DATABASE))
}

/// True if the data directory has a private database, whether it runs or not.
pub fn has_embedded(config: &Config) -> bool {
    embedded_directory(&config.directories.data).is_dir()
}

/// The private database's address with the superuser's login, if it is running.
pub fn running_embedded_url(config: &Config) -> Option<String> {
    Some(postgres::running(&embedded_directory(&config.directories.data))?.url(SUPERUSER, EMBEDDED_DATABASE))
}

fn embedded_directory(data: &Path) -> PathBuf {
    data.join("postgres")
}

impl Embedded {
    /// The URL that logs in as the superuser. Each pool replaces that user with its own database role.
    pub fn url(&self) -> String {
        self.server.address().url(SUPERUSER, EMBEDDED_DATABASE)
    }

    /// Waits until the server ends by itself, and returns the reason.
    pub async fn died(&mut self) -> PostgresError {
        self.server.died().await
    }

    pub async fn stop(self) -> anyhow::Result<()> {
        Ok(self.server.stop().await?)
    }
}

/// One pool of one role, for a command.
pub async fn connect(config: &Config, embedded: bool, role: Role) -> anyhow::Result<Pool> {
    if !embedded {
        return open(config, role, 2).await;
    }
    let directory = embedded_directory(&config.directories.data);
    let Some(address) = postgres::running(&directory) else {
        bail!(not_running(&directory));
    };
    let pool = log_in(&address.url(SUPERUSER, EMBEDDED_DATABASE), None, role, 2).await?;
    check(config, pool).await
}

/// The usual cause is that the command runs in another directory than the server, so the message says so.
fn not_running(directory: &Path) -> String {
    let whole = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
    let relative = if directory.is_absolute() {
        ""
    } else {
        " That path is relative to the working directory: run this command where `serve --embedded` runs, or set WAYBILL_DATA to the same data directory for both."
    };
    format!(
        "no private PostgreSQL is running in {}; start it with `waybill serve --embedded`.{relative}",
        whole.display()
    )
}

/// Opens a pool of the configured database.
pub(crate) async fn open(config: &Config, role: Role, connections: u32) -> anyhow::Result<Pool> {
    check(config, log_in(config.database_url()?, config.database_url_file.clone(), role, connections).await?).await
}

/// Checks the schema, and detects a database restore. For that, it compares the database with the witness, the file in
/// the data directory that records the host's latest publish fence.
async fn check(config: &Config, pool: Pool) -> anyhow::Result<Pool> {
    let installation = store::installation(&pool).await?;
    // These two roles decide nothing about a job, so they need no witness.
    if !matches!(pool.role(), Role::Reader | Role::Dispatcher) {
        pool.keep_witness(&config.directories.data, installation.id).await?;
    }
    Ok(pool)
}

/// Logs an error if the database is not durable, or is in recovery mode after a restore.
pub(crate) async fn report_database(config: &Config, pool: &Pool) -> anyhow::Result<()> {
    if waybill_postgres::parse(config.database_url()?, Some(pool.role().login()))?.requires_channel_binding() {
        tracing::info!("{BINDING}");
    }
    if !store::installation(pool).await?.fsync {
        tracing::error!(
            "the database runs with fsync = off: after a power failure it may forget deliveries; turn it on"
        );
    }
    if store::installation_in_recovery_mode(pool).await? {
        tracing::error!(
            "the database was restored or failed over, so all jobs are paused in recovery mode; run \
             `waybill database recover`"
        );
    }
    Ok(())
}

async fn log_in(url: &str, url_file: Option<PathBuf>, role: Role, connections: u32) -> anyhow::Result<Pool> {
    let options = ConnectOptions {
        connections,
        password: config::password(role),
        ..ConnectOptions::new(url, format!("waybill {}", role.login().trim_start_matches("waybill_")))
    };
    let files = LoginFiles { url: url_file, password: config::password_file(role) };
    let address = waybill_postgres::parse(url, Some(role.login())).context("the database's address cannot be used")?;
    let binding = if address.requires_channel_binding() { format!("; {BINDING}") } else { String::new() };
    store::connect_with_own_sessions(role, &options, files).await.map_err(|error| {
        // Only the cause is kept, because the messages below replace the store's own.
        let cause = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
        let source = std::error::Error::source(&error).and_then(|source| source.downcast_ref());
        if source.is_some_and(waybill_postgres::is_tls_failure) {
            return anyhow!("no TLS connection to {} was made ({cause}); check `sslmode` and `sslrootcert` in the database's address. Beyond loopback, the default is verify-full{binding}", options.place());
        }
        if cause == store::SHARED_SESSIONS {
            return anyhow!("at {}, {cause}", options.place());
        }
        anyhow!(
            "logging in as {} at {} failed ({cause}); check that the database is running there, that `waybill \
             migrate` was run, and that this database role has a password (set in {}) or another way to \
             authenticate",
            role.login(),
            options.place(),
            config::password_variable(role)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_a_missing_embedded_database_gives_both_remedies() {
        let told = not_running(Path::new("data/postgres"));
        assert!(told.contains("relative to the working directory") && told.contains("WAYBILL_DATA"), "{told}");
        let told = not_running(Path::new("/var/lib/waybill/postgres"));
        assert!(told.contains("in /var/lib/waybill/postgres;") && !told.contains("relative"), "{told}");
    }
}
