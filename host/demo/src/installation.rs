//! Everything that runs during the demo.
//!
//! One host runs inside the demo's process, and does the upkeep and serves the console. The worker is a second host in a
//! process of its own, so that it can be killed. They share a private PostgreSQL and the partners directory.

use std::fs;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_embedded::postgres;
use waybill_rules::job::status::Role;
use waybill_service::app::{self, Embedded, Host};
use waybill_service::config::Config;
use waybill_store::Pool;

use crate::customers::{CustomerDatabase, TENANTS};
use crate::directory::DemoDirectory;
use crate::output::Output;
use crate::partners::{PartnerServers, PluginFiles};
use crate::program::{Program, WorkerProcess};

const POLL_EVERY: Duration = Duration::from_millis(50);
const WAIT_AT_MOST: Duration = Duration::from_secs(120);
/// Twice the hosts' `shutdown_seconds`.
const STOP_WITHIN: Duration = Duration::from_secs(10);

pub struct Installation {
    pub program: Program,
    pub worker: Option<WorkerProcess>,
    pub servers: PartnerServers,
    pub customers: CustomerDatabase,
    /// A read-only pool for Waybill's database. All changes go through the program's commands.
    pub reader: Pool,
    pub sign_in_link: Option<String>,
    destinations: Vec<Uuid>,
    upkeep_host: JoinHandle<bool>,
    shutdown: CancellationToken,
    database: Embedded,
}

impl Installation {
    /// Starts everything but the worker.
    pub async fn start(
        directory: &DemoDirectory,
        plugins: Option<&PluginFiles>,
        with_console: bool,
        output: Output,
    ) -> anyhow::Result<Self> {
        let mut settings = settings(directory);
        let config: Config = settings.clone().try_into()?;
        let servers = directory.servers();
        let (database, servers) =
            tokio::try_join!(app::start_embedded(&config), Box::pin(PartnerServers::start(&servers)))?;
        output.step("PostgreSQL and five OpenSSH servers are running, on a private socket and on loopback")?;

        settings.extend(toml::toml! { database.url = (database.url()) });
        let program = Program { config_file: directory.path().join("waybill.toml") };
        fs::write(&program.config_file, settings.to_string()).context("the configuration cannot be written")?;
        let mut config: Config = settings.try_into()?;
        if with_console {
            config.http.listen = Some((Ipv4Addr::LOCALHOST, 0).into());
            config.http.corrections = true;
        }

        let address = postgres::running(&directory.postgres()).context("the private PostgreSQL is not running")?;
        let customers = CustomerDatabase { address };
        let partners = directory.partners();
        let destinations =
            servers.write_bundles(&partners, plugins, &customers.url()).context("the bundles cannot be written")?;

        let contacts: u32 = TENANTS.iter().map(|tenant| tenant.contacts).sum();
        output
            .step(&format!("loading {contacts} contacts for two tenants, and compiling plugins for four partners"))?;
        let shutdown = CancellationToken::new();
        let start_host = async {
            let host = Host::start(&config, shutdown.clone()).await?;
            host.serve_all().await?;
            anyhow::Ok(host)
        };
        let (host, ()) = tokio::try_join!(start_host, customers.create())?;
        let sign_in_link = host.sign_in_link().await?;
        let reader = app::connect(&config, false, Role::Reader).await?;
        let upkeep_host = tokio::spawn(host.run());
        Ok(Self {
            program,
            worker: None,
            servers,
            customers,
            reader,
            sign_in_link,
            destinations,
            upkeep_host,
            shutdown,
            database,
        })
    }

    /// Starts a worker, and returns its process id once all destinations are registered, which only a worker does.
    pub async fn start_worker(&mut self) -> anyhow::Result<u32> {
        let pid = self.worker.insert(self.program.start_worker()?).pid;
        for id in &self.destinations {
            let is_registered = async || Ok(waybill_store::destination_state(&self.reader, *id).await?.is_some());
            self.wait_until(&format!("the destination {id} is registered"), is_registered).await?;
        }
        Ok(pid)
    }

    /// Polls until `condition` is true. Fails if that takes too long, or if the worker ends by itself.
    pub async fn wait_until(
        &self,
        what: &str,
        condition: impl AsyncFn() -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let started = Instant::now();
        while !condition().await? {
            if started.elapsed() > WAIT_AT_MOST || self.worker.as_ref().is_some_and(WorkerProcess::has_ended) {
                let log = self.worker.as_ref().map_or_default(WorkerProcess::last_log_lines);
                bail!("the demo gave up waiting until {what}; the worker's last log lines:\n{log}");
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
        Ok(())
    }

    /// Stops the hosts, and then the servers that they use.
    pub async fn stop(self) -> anyhow::Result<()> {
        if let Some(worker) = self.worker {
            worker.stop(STOP_WITHIN).await?;
        }
        self.shutdown.cancel();
        // A host that does not end in time loses its database, which does no harm at the end of a demo.
        let _ = tokio::time::timeout(STOP_WITHIN, self.upkeep_host).await;
        self.reader.close().await;
        drop(self.servers);
        self.database.stop().await
    }
}

/// The configuration of both hosts. Leases and delays are far shorter than the defaults, because somebody is watching.
fn settings(directory: &DemoDirectory) -> toml::Table {
    toml::toml! {
        host.roles = ["api", "upkeep"]
        plugins.every_seconds = 1
        dispatcher.poll_milliseconds = 100
        recovery.every_seconds = 1

        [directories]
        data = (directory.data().display().to_string())
        partners = (directory.partners().display().to_string())

        [worker]
        lease_seconds = 6
        renew_seconds = 1
        stop_poll_milliseconds = 200
        first_backoff_seconds = 1
        longest_backoff_seconds = 2
        shutdown_seconds = 5

        [reconciler]
        every_seconds = 1
        first_wait_seconds = 1
        longest_wait_seconds = 2
    }
}
