//! A test's own PostgreSQL server, and a copy of it that can be promoted. This simulates a restore, or a failover to a
//! lagging standby.
//!
//! The copy is made by `pg_basebackup` while the primary runs. It replays what it has and continues on a new timeline, so
//! it lacks whatever the primary commits after the copy was made, as in a real data loss.

use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions as _, Connection as _, PgConnection};
use tempfile::TempDir;
use tokio::process::Command;
use waybill_embedded::postgres::{Address, Durability, Postgres, SUPERUSER, Settings};

use crate::Database;

/// The database that both servers hold.
const DATABASE: &str = "waybill";

/// A running server. When this is dropped, the server is stopped before its directory is removed.
pub struct Server {
    postgres: Postgres,
    directory: TempDir,
}

/// A copy that was not started yet.
pub struct Copy(TempDir);

impl Server {
    /// A fresh server with the migrated schema.
    pub async fn primary() -> anyhow::Result<Self> {
        let server = Self::start(tempfile::tempdir()?).await?;
        let mut connection = server.maintenance().await?;
        sqlx::query("CREATE DATABASE waybill").execute(&mut connection).await?;
        connection.close().await?;
        waybill_store::migrate(&server.address().url(SUPERUSER, DATABASE)).await.context("migrating the primary")?;
        Ok(server)
    }

    async fn start(directory: TempDir) -> anyhow::Result<Self> {
        let settings = Settings { durability: Durability::None, ..Settings::new(directory.path()) };
        let postgres = Postgres::start(&settings).await.context("starting a PostgreSQL of the test's own")?;
        Ok(Self { postgres, directory })
    }

    pub fn database(&self) -> Database {
        Database::of_server(self.address(), DATABASE)
    }

    /// Copies everything that is committed now.
    pub async fn copy(&self) -> anyhow::Result<Copy> {
        let mut connection = self.maintenance().await?;
        let programs: String = sqlx::query_scalar("SELECT setting FROM pg_config() WHERE name = 'BINDIR'")
            .fetch_one(&mut connection)
            .await?;
        connection.close().await?;
        let copy = tempfile::tempdir()?;
        let data = copy.path().join("data");
        // The copy is written, and later run, under the account that the primary runs under.
        let owner = std::fs::metadata(self.directory.path().join("data"))?;
        chown(copy.path(), Some(owner.uid()), Some(owner.gid()))?;
        let output = Command::new(PathBuf::from(programs).join("pg_basebackup"))
            .current_dir("/")
            .uid(owner.uid())
            .gid(owner.gid())
            .args(["--checkpoint=fast", "--wal-method=stream", "--no-sync", "--no-password", "--username", SUPERUSER])
            .arg("--host")
            .arg(&self.address().socket_directory)
            .arg(format!("--port={}", self.address().port))
            .arg("--pgdata")
            .arg(&data)
            .output()
            .await
            .context("running pg_basebackup")?;
        ensure!(output.status.success(), "pg_basebackup: {}", String::from_utf8_lossy(&output.stderr).trim());
        // This is archive recovery without an archive: the server replays what was copied, and ends on a new timeline. It
        // accepts no connections before that, so it is writable as soon as it responds.
        append(&data.join("postgresql.auto.conf"), "restore_command = 'false'\nhot_standby = off\n")?;
        std::fs::write(data.join("recovery.signal"), "")?;
        Ok(Copy(copy))
    }

    /// Stops it, does something with its data directory, and starts it at the same address.
    pub async fn restart(self, meanwhile: impl AsyncFnOnce(&Path) -> anyhow::Result<()>) -> anyhow::Result<Self> {
        self.postgres.stop().await?;
        meanwhile(&self.directory.path().join("data")).await?;
        Self::start(self.directory).await
    }

    /// Starts the copy in its place: `promoted` to a new timeline, or else as it is.
    pub async fn restore(self, copy: Copy, promoted: bool) -> anyhow::Result<Self> {
        self.restart(async |data| {
            std::fs::remove_dir_all(data)?;
            std::fs::rename(copy.0.path().join("data"), data)?;
            if !promoted {
                std::fs::remove_file(data.join("recovery.signal"))?;
            }
            Ok(())
        })
        .await
    }

    pub async fn stop(self) -> anyhow::Result<()> {
        Ok(self.postgres.stop().await?)
    }

    /// The timeline that is written now, by its log file's name.
    pub async fn timeline(&self) -> anyhow::Result<i64> {
        let mut connection = self.maintenance().await?;
        let name: String =
            sqlx::query_scalar("SELECT pg_walfile_name(pg_current_wal_lsn())").fetch_one(&mut connection).await?;
        connection.close().await?;
        Ok(i64::from_str_radix(name.get(..8).unwrap_or_default(), 16)?)
    }

    /// Kills one of its processes. It then ends all others, and recovers from its log.
    pub async fn crash(&self) -> anyhow::Result<()> {
        let mut connection = self.maintenance().await?;
        let pid = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(&mut connection).await?;
        Ok(rustix::process::kill_process(
            rustix::process::Pid::from_raw(pid).context("a process id")?,
            rustix::process::Signal::KILL,
        )?)
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    pub(crate) fn address(&self) -> &Address {
        self.postgres.address()
    }

    pub(crate) async fn maintenance(&self) -> anyhow::Result<PgConnection> {
        let options = PgConnectOptions::new_without_pgpass()
            .host(&self.address().socket_directory.to_string_lossy())
            .port(self.address().port)
            .username(SUPERUSER)
            .database("postgres");
        Ok(options.connect().await?)
    }
}

impl Copy {
    /// Starts it as the new primary.
    pub async fn promote(self) -> anyhow::Result<Server> {
        Server::start(self.0).await
    }

    /// Starts it as a streaming standby of this server.
    pub(crate) async fn follow(self, primary: &Server) -> anyhow::Result<Server> {
        let data = self.0.path().join("data");
        std::fs::remove_file(data.join("recovery.signal"))?;
        follow(&data, primary)?;
        Server::start(self.0).await
    }
}

/// Makes the stopped server of this data directory a standby that streams from `primary`, and that clients may read.
pub(crate) fn follow(data: &Path, primary: &Server) -> anyhow::Result<()> {
    let Address { socket_directory, port } = primary.address();
    let settings = format!(
        "restore_command = ''\nhot_standby = on\nprimary_conninfo = 'host={} port={port} user={SUPERUSER}'\n",
        socket_directory.display()
    );
    append(&data.join("postgresql.auto.conf"), &settings)?;
    Ok(std::fs::write(data.join("standby.signal"), "")?)
}

fn append(file: &Path, line: &str) -> anyhow::Result<()> {
    use std::io::Write as _;
    let mut file = std::fs::OpenOptions::new().append(true).open(file)?;
    Ok(file.write_all(line.as_bytes())?)
}
