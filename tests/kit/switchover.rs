//! [`Pair`]: a primary and its synchronous streaming standby, as a managed service or an operator for Kubernetes runs them.

use anyhow::{Context as _, ensure};
use sqlx::{AssertSqlSafe, Connection as _, Executor as _};
use waybill_embedded::postgres::SUPERUSER;

use crate::failover::{Server, follow};
use crate::wait;

/// Two running servers. Each keeps its address, whichever of them is the primary.
pub struct Pair {
    primary: Server,
    standby: Server,
    /// Both addresses as a URL has them, with that of the first primary in front.
    hosts: String,
}

impl Pair {
    /// Gives this server a standby. From then on each of Waybill's commits waits for it.
    pub async fn of(primary: Server) -> anyhow::Result<Self> {
        // A former primary must find the log that it has missed.
        set(&primary, "wal_keep_size", "256MB").await?;
        let standby = primary.copy().await?.follow(&primary).await?;
        for server in [&primary, &standby] {
            set(server, "synchronous_standby_names", "*").await?;
        }
        await_synchronous_standby(&primary).await?;
        let hosts = format!("{},{}", host(&primary)?, host(&standby)?);
        Ok(Self { primary, standby, hosts })
    }

    /// The superuser's URL of a database, which leads psql and Waybill to whichever server is the primary.
    pub fn url(&self, database: &str) -> String {
        format!("postgres://{SUPERUSER}@{}/{database}?target_session_attrs=read-write", self.hosts)
    }

    /// The folders of the sockets of the primary and the standby.
    pub fn sockets(&self) -> [String; 2] {
        [&self.primary, &self.standby].map(|server| server.address().socket_directory.display().to_string())
    }

    /// From now on both servers ask these database roles for their passwords. `all` stands for every role but the
    /// superuser.
    pub async fn require_passwords(&self, logins: &[&str]) -> anyhow::Result<()> {
        let rules = format!(
            "local all,replication {SUPERUSER} trust\nlocal all {} scram-sha-256\nlocal all all trust\n",
            logins.join(",")
        );
        for server in [&self.primary, &self.standby] {
            std::fs::write(server.data().join("pg_hba.conf"), &rules)?;
            ensure!(ask(server, "SELECT pg_reload_conf()").await?, "the server was not reloaded");
        }
        Ok(())
    }

    /// A planned switchover, which loses nothing: the primary stops cleanly, the standby is promoted, and the former
    /// primary returns as its standby.
    pub async fn switch_over(self) -> anyhow::Result<Self> {
        let Self { primary: former, standby: promoted, hosts } = self;
        let former = former
            .restart(async |data| {
                promote(&promoted).await?;
                follow(data, &promoted)
            })
            .await?;
        await_synchronous_standby(&promoted).await?;
        Ok(Self { primary: promoted, standby: former, hosts })
    }

    /// The standby goes on receiving commits, but applies none until [`Pair::resume_standby`].
    pub async fn pause_standby(&self) -> anyhow::Result<()> {
        let pause = "SELECT pg_get_wal_replay_pause_state() = 'paused' FROM pg_wal_replay_pause()";
        wait::until("the standby's pause", async || Ok(ask(&self.standby, pause).await?.then_some(()))).await
    }

    pub async fn resume_standby(&self) -> anyhow::Result<()> {
        let resume = "SELECT NOT pg_is_wal_replay_paused() FROM pg_wal_replay_resume()";
        ensure!(ask(&self.standby, resume).await?, "the standby is still paused");
        Ok(())
    }

    /// The standby receives nothing more, and the primary goes on without it.
    pub async fn cut_off_standby(&self) -> anyhow::Result<()> {
        for server in [&self.primary, &self.standby] {
            set(server, "synchronous_standby_names", "").await?;
        }
        set(&self.standby, "primary_conninfo", "").await?;
        let alone = "SELECT NOT EXISTS (SELECT FROM pg_stat_replication)";
        wait::until("the standby's departure", async || Ok(ask(&self.primary, alone).await?.then_some(()))).await
    }

    /// The standby ends for good. Returns the primary, whose commits now wait in vain.
    pub async fn lose_standby(self) -> anyhow::Result<Server> {
        self.standby.stop().await?;
        Ok(self.primary)
    }

    /// The primary ends for good, and the standby is promoted with what it has received. Returns the new primary.
    pub async fn fail_over(self) -> anyhow::Result<Server> {
        self.primary.stop().await?;
        set(&self.standby, "synchronous_standby_names", "").await?;
        promote(&self.standby).await?;
        Ok(self.standby)
    }

    /// Like `fail_over`, but after `meanwhile` the former primary starts again as a primary, as after a reboot. Returns
    /// it and the new primary.
    pub async fn fail_over_and_reboot(
        self,
        meanwhile: impl AsyncFnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<(Server, Server)> {
        let Self { primary: former, standby: promoted, .. } = self;
        for server in [&former, &promoted] {
            set(server, "synchronous_standby_names", "").await?;
        }
        let former = former.restart(async |_| {
            promote(&promoted).await?;
            meanwhile().await
        });
        Ok((Box::pin(former).await?, promoted))
    }

    /// The database roles, other than the superuser, that have a session at the standby.
    pub async fn logins_at_standby(&self) -> anyhow::Result<Vec<String>> {
        let mut connection = self.standby.maintenance().await?;
        let logins = sqlx::query_scalar("SELECT usename::text FROM pg_stat_activity WHERE usename <> current_user")
            .fetch_all(&mut connection)
            .await?;
        connection.close().await?;
        Ok(logins)
    }
}

/// The part of a URL that names this server.
fn host(server: &Server) -> anyhow::Result<String> {
    let url = server.address().url("any", "");
    Ok(url.split_once('@').context("a URL without a login")?.1.trim_end_matches('/').to_owned())
}

async fn promote(standby: &Server) -> anyhow::Result<()> {
    ensure!(ask(standby, "SELECT pg_promote()").await?, "the standby was not promoted");
    Ok(())
}

async fn await_synchronous_standby(primary: &Server) -> anyhow::Result<()> {
    let question = "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')";
    wait::until("a synchronous standby", async || Ok(ask(primary, question).await?.then_some(()))).await
}

async fn set(server: &Server, name: &str, value: &str) -> anyhow::Result<()> {
    let mut connection = server.maintenance().await?;
    connection.execute(AssertSqlSafe(format!("ALTER SYSTEM SET {name} = '{value}'"))).await?;
    connection.execute("SELECT pg_reload_conf()").await?;
    Ok(connection.close().await?)
}

async fn ask(server: &Server, question: &'static str) -> anyhow::Result<bool> {
    let mut connection = server.maintenance().await?;
    let answer = sqlx::query_scalar(question).fetch_one(&mut connection).await?;
    connection.close().await?;
    Ok(answer)
}
