//! Debian's MariaDB for one test, or the MySQL whose programs are in the directory `TEST_MYSQL`.
//!
//! It has the database `crm`, which the user of [`MysqlServer::url`] can only read. Like many real servers, it does not run
//! in UTC and knows no zone by its name.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::certificates::Authority;
use crate::partner_server::bound_to_the_test;
use crate::services::free_port;
use crate::wait;

pub struct MysqlServer {
    server: Child,
    client: PathBuf,
    pub port: u16,
    directory: TempDir,
}

impl MysqlServer {
    pub async fn start() -> anyhow::Result<Self> {
        Self::with_options(&[]).await
    }

    pub async fn with_options(options: &[&str]) -> anyhow::Result<Self> {
        let (directory, port, authority) = (tempfile::tempdir()?, free_port()?, Authority::new("databases")?);
        let (here, identity) = (directory.path().display().to_string(), authority.signed(&["localhost"])?);
        for (name, pem) in [("ca", authority.pem()), ("cert", identity.pem()), ("key", identity.key_pem())] {
            fs::write(format!("{here}/{name}.pem"), pem)?;
        }
        #[expect(clippy::disallowed_methods, reason = "the variable chooses the server that is tested")]
        let mysql = std::env::var_os("TEST_MYSQL").map(PathBuf::from);
        let (installer, server, client) = match &mysql {
            Some(programs) => (programs.join("mysqld"), programs.join("mysqld"), programs.join("mysql")),
            None => ("mariadb-install-db".into(), "/usr/sbin/mariadbd".into(), "mariadb".into()),
        };
        let (to_install, to_serve): (&[&str], &[&str]) = match mysql {
            Some(_) => (&["--initialize-insecure", "--user=root"], &["--mysqlx=off", "--skip-log-bin"]),
            None => (
                &["--auth-root-authentication-method=normal", "--skip-test-db", "--innodb-log-file-size=4M"],
                &["--innodb-log-file-size=4M"],
            ),
        };
        let places = ["--no-defaults".to_owned(), format!("--datadir={here}/data"), format!("--tmpdir={here}")];
        let installed = Command::new(installer).args(&places).args(to_install).output().await?;
        ensure!(installed.status.success(), "{installed:?}");

        let mut command = bound_to_the_test(server);
        // Only root is affected by `--user`, and must give it.
        command.args(&places).args(to_serve).args(options).args(["--user=root", "--bind-address=127.0.0.1"]);
        command.args([
            format!("--port={port}"),
            format!("--socket={here}/socket"),
            format!("--log-error={here}/log.err"),
        ]);
        command.args([format!("--ssl-cert={here}/cert.pem"), format!("--ssl-key={here}/key.pem")]);
        command.args(["--default-time-zone=-05:00", "--sql-mode=", "--innodb-flush-log-at-trx-commit=0"]);
        let server = command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn()?;
        let mut own = Self { server, client, port, directory };
        wait::until("the database server", async || {
            ensure!(own.server.try_wait()?.is_none(), "{}", fs::read_to_string(own.path("log.err"))?);
            Ok(own.run("mysql", "DO 1").await.ok())
        })
        .await?;
        let set_up = "CREATE DATABASE crm CHARACTER SET utf8mb4; CREATE USER reader@'%' IDENTIFIED BY 'se@cret'; \
            GRANT SELECT ON crm.* TO reader@'%'";
        own.run("mysql", set_up).await?;
        Ok(own)
    }

    /// The primary and the secondary of a replication group. Only MySQL has those.
    pub async fn group() -> anyhow::Result<[Self; 2]> {
        let ports = [free_port()?, free_port()?];
        let member = async |id: u8, port: u16| {
            let options = format!(
                "--server-id={id} --log-bin=log --gtid-mode=on --enforce-gtid-consistency=on --report-host=127.0.0.1 \
                 --plugin-load-add=group_replication.so --group-replication-start-on-boot=off \
                 --group-replication-group-name=aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa --group-replication-recovery-get-public-key=on \
                 --group-replication-ip-allowlist=127.0.0.1 --group-replication-local-address=127.0.0.1:{port} \
                 --group-replication-group-seeds=127.0.0.1:{} --group-replication-ssl-mode=disabled --group-replication-recovery-use-ssl=off",
                ports[0]
            );
            let server = Self::with_options(&options.split(' ').collect::<Vec<_>>()).await?;
            let user = "CREATE USER copier IDENTIFIED BY 'secret'; GRANT REPLICATION SLAVE ON *.* TO copier";
            server.sql(&format!("{user}; RESET BINARY LOGS AND GTIDS")).await?;
            anyhow::Ok(server)
        };
        let (primary, secondary) = tokio::try_join!(member(1, ports[0]), member(2, ports[1]))?;
        primary.sql("SET GLOBAL group_replication_bootstrap_group = ON").await?;
        primary.join_group().await?;
        secondary.join_group().await?;
        Ok([primary, secondary])
    }

    /// Starts Group Replication, and waits until this member is online.
    pub async fn join_group(&self) -> anyhow::Result<()> {
        let started = self.sql("START GROUP_REPLICATION USER = 'copier', PASSWORD = 'secret'").await;
        started.context(fs::read_to_string(self.path("log.err"))?)?;
        let state =
            "SELECT member_state FROM performance_schema.replication_group_members WHERE member_id = @@server_uuid";
        wait::until("the member", async || Ok((self.sql(state).await? == "ONLINE").then_some(()))).await
    }

    /// The server's certificate is for `localhost`, and its authority is in `ca.pem`.
    pub fn url(&self) -> String {
        format!("mysql://reader:se%40cret@127.0.0.1:{}/crm", self.port)
    }

    pub fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Runs statements in `crm` as the administrator, in UTC. Returns the rows, with tabs between their values.
    pub async fn sql(&self, statements: &str) -> anyhow::Result<String> {
        self.run("crm", &format!("SET time_zone = '+00:00'; {statements}")).await
    }

    pub async fn kill(&mut self) -> anyhow::Result<()> {
        Ok(self.server.kill().await?)
    }

    async fn run(&self, database: &str, statements: &str) -> anyhow::Result<String> {
        let mut client = Command::new(&self.client);
        client.args(["--no-defaults", "--user=root", "--default-character-set=utf8mb4", "--skip-column-names"]);
        let output =
            client.args(["--socket", &self.path("socket"), "--execute", statements, database]).output().await?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
    }
}
