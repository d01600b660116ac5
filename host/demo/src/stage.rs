//! What runs during a demo, and the order of what happens there.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use waybill_embedded::postgres;
use waybill_operations::explain;
use waybill_rules::job::status::{Role, Status};
use waybill_service::app::{self, Embedded, Host};
use waybill_service::config::{Config, Directories, Dispatcher, Recovery, Worker};

use super::directory::Directory;
use super::findings::Claims;
use super::jobs::{self, Case, Planned, the_one};
use super::lost_workers::{Act, HostProcess};
use super::partners::{self, Servers, Site};
use super::psql::Psql;
use super::scenes::{self, Operator};
use super::table::{Explained, Told};
use super::verify::{FOREIGN, Witnesses};
use super::watch::{self, Watch};
use crate::output::Output;
use crate::tenants::TENANTS;

/// Everything that the demo has started.
pub(super) struct Stage {
    watch: Watch,
    config: Config,
    database: Embedded,
    psql: Psql,
    servers: Servers,
    /// Of the worker and the dispatcher.
    shutdown: CancellationToken,
    hosts: TaskTracker,
    /// The host that settled what the second act's lost hosts have left.
    second: Option<HostProcess>,
    sign_in: Option<String>,
}

/// How long the worker may take to end.
const GRACE: Duration = Duration::from_secs(5);

impl Stage {
    /// Starts PostgreSQL and the partners' servers.
    pub async fn set(directory: &Directory, output: Output, with_console: bool) -> anyhow::Result<Self> {
        let watch = Watch::new(output);
        let mut config = Config {
            directories: Directories { data: directory.data(), partners: directory.partners(), compiled: None },
            // Short waits where a partner does not answer, and quick looks: a demo is watched.
            worker: Worker {
                stop_poll_milliseconds: 100,
                first_backoff_seconds: 1,
                longest_backoff_seconds: 2,
                shutdown_seconds: GRACE.as_secs(),
                ..Worker::default()
            },
            dispatcher: Dispatcher { poll_milliseconds: 100, ..Dispatcher::default() },
            // Its recovery would take over the second act's jobs, whose partner it does not serve.
            recovery: Recovery { every_seconds: 3600 },
            ..Config::default()
        };
        if with_console {
            config.http.listen = Some((std::net::Ipv4Addr::LOCALHOST, 0).into());
            config.http.corrections = true;
        }
        let (database, servers) = watch
            .step("starting PostgreSQL and four OpenSSH servers", async {
                let servers = directory.servers();
                tokio::try_join!(app::start_embedded(&config), Box::pin(Servers::start(&servers)))
            })
            .await?;
        config.database.url = Some(database.url());
        let address =
            postgres::running(&directory.data().join("postgres")).context("the private PostgreSQL is not running")?;
        let psql = Psql::new(address, "postgres");
        watch.tell("PostgreSQL and four OpenSSH servers are running, on loopback and a private socket")?;
        let (shutdown, hosts) = (CancellationToken::new(), TaskTracker::new());
        Ok(Self { watch, config, database, psql, servers, shutdown, hosts, second: None, sign_in: None })
    }

    /// From the first contact to the last check.
    pub async fn perform(
        &mut self,
        directory: &Directory,
        plugins: Option<&Path>,
        within: Duration,
    ) -> anyhow::Result<Told> {
        let crm = self.psql.on("crm");
        let crm_url = crm_url(&directory.data().join("postgres"))?;
        let places = partners::onboard(&directory.partners(), plugins, &self.servers, &crm_url)?;
        let fill = self.watch.step("filling the customer database", fill(&self.psql, &crm));
        // Jobs are created for its destinations before it runs.
        let start = self.watch.step("compiling the partners' plugins", async {
            let host = Host::start(&self.config, self.shutdown.clone()).await?;
            host.serve_all().await?;
            anyhow::Ok(host)
        });
        let (contacts, host) = tokio::try_join!(fill, start)?;
        self.sign_in = host.sign_in_link().await?;
        self.watch.tell(&format!("the customer database has {contacts} contacts of two tenants"))?;
        self.watch.tell(&format!("two partners are set up, with {} destinations", places.len()))?;

        let operator = Operator {
            api: app::connect(&self.config, false, Role::Api).await?,
            reader: app::connect(&self.config, false, Role::Reader).await?,
        };
        let jobs = jobs::plan(&places)?;
        jobs::create(&operator.api, &jobs).await?;
        self.watch.tell(&format!("{} jobs are created; no worker is running yet", jobs.len()))?;
        self.occupy(&operator, &jobs).await?;
        scenes::cancel_while_queued(&operator, &jobs, &self.watch).await?;
        let lock = crm.hold("LOCK TABLE consents IN ACCESS EXCLUSIVE MODE;").await?;
        self.servers.west.stop().await?;

        self.watch.tell("worker and dispatcher start")?;
        self.hosts.spawn(host.run());
        let watch = &self.watch;
        let (west, slow) = (&mut self.servers.west, &mut self.servers.slow);
        let all = async {
            tokio::try_join!(
                watch.until_all_ended(&operator.reader, &jobs),
                scenes::stop_while_building(&operator, &jobs, &crm, lock, watch),
                scenes::cancel_too_late(&operator, &jobs, slow, watch),
                scenes::partner_comes_back(&operator, &jobs, west, watch),
            )
        };
        match tokio::time::timeout(within, all).await {
            Ok(done) => drop(done?),
            Err(_) => {
                bail!("these jobs did not finish within {} s: {}", within.as_secs(), open(&operator, &jobs).await?)
            }
        }
        let act = Act {
            watch: &self.watch,
            operator: &operator,
            server: &self.servers.kestrel,
            crm: &crm,
            crm_url: &crm_url,
            database_url: self.database.url(),
            plugins,
            data: directory.data(),
            hosts: directory.hosts(),
        };
        let fetched = directory.path().join("fetched");
        let from_kestrel = fetched.join(Site::Kestrel.name());
        let performed = Box::pin(act.perform(&from_kestrel));
        let (second_act, second) =
            self.watch.step("killing and pausing hosts, while another one takes over", performed).await?;
        self.second = Some(second);
        self.watch.clear();
        let witnesses = Witnesses { servers: &self.servers, crm: &crm, operator: &operator, fetched };
        let told = self
            .watch
            .step(
                "fetching every file with OpenSSH's sftp, and computing it again in PostgreSQL",
                tell(&witnesses, &jobs),
            )
            .await
            .map(|mut told| {
                told.add(second_act);
                told
            });
        operator.api.close().await;
        operator.reader.close().await;
        told
    }

    /// Somebody else puts a file under the name that one of our jobs is going to have.
    async fn occupy(&self, operator: &Operator, jobs: &[Planned]) -> anyhow::Result<()> {
        let job = the_one(jobs, Case::NameOccupied)?;
        let name = job.final_name(&jobs::day(operator.job(job).await?.created_at));
        self.servers.at(job.place.site).put(FOREIGN, &job.at_partner(&name)).await?;
        self.watch.tell(&format!("{}: someone else uploads a file under its final name", job.key))
    }

    /// Leaves work for a person, and says where it is.
    pub async fn keep(&self, directory: &Directory) -> anyhow::Result<String> {
        let (pool, crm) =
            (app::connect(&self.config, false, Role::Api).await?, crm_url(&directory.data().join("postgres"))?);
        let partners = directory.partners();
        let left = crate::open_work::leave(&pool, &partners, self.servers.at(Site::Northwind), &crm);
        tokio::time::timeout(Duration::from_mins(2), left).await.context("the console's two jobs did not start")??;
        pool.close().await;
        let link = self.sign_in.as_deref().unwrap_or_default();
        Ok(format!(
            "{}\nIn the console, PO-4711 has an unknown outcome to settle, and PO-4712 runs until you cancel it.\nSign in, once and within an hour: {link}\n",
            self.look_around(directory)?
        ))
    }

    /// How to look around while it runs.
    fn look_around(&self, directory: &Directory) -> anyhow::Result<String> {
        let data = directory.data();
        let mut text = format!("\nEverything keeps running until Ctrl-C, in {}.\n\n", directory.path().display());
        let mut add = |line: String| {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "  {line}");
        };
        add(format!("export WAYBILL_DATA={}", data.display()));
        for tenant in &TENANTS {
            add(format!("waybill --embedded job list --tenant {}    # {}", tenant.id, tenant.name));
        }
        add("waybill --embedded job explain JOB --tenant TENANT".to_owned());
        add("waybill --embedded job create --tenant TENANT --destination ID --scope country=DK --as you    # ids: partners/*/destinations.toml".to_owned());
        let address = postgres::running(&data.join("postgres")).context("the private PostgreSQL is not running")?;
        add(format!(
            "psql -h {} -U {} crm    # or postgres, for the host's own tables",
            address.socket_directory.display(),
            postgres::SUPERUSER
        ));
        for site in Site::ALL {
            let server = self.servers.at(site);
            add(format!(
                "sftp -P {} -i {} {}@127.0.0.1    # {}",
                server.port(),
                server.client_key().display(),
                server.user(),
                site.name()
            ));
        }
        Ok(text)
    }

    /// Stops everything, the last first.
    pub async fn end(self) -> anyhow::Result<()> {
        let second = match self.second {
            Some(second) => second.end().await,
            None => Ok(()),
        };
        self.shutdown.cancel();
        self.hosts.close();
        // What does not end in time loses its servers; the next start of a real host would recover it.
        let _ = tokio::time::timeout(GRACE * 2, self.hosts.wait()).await;
        drop(self.servers);
        self.database.stop().await?;
        second
    }
}

fn crm_url(directory: &Path) -> anyhow::Result<String> {
    Ok(postgres::running(directory).context("the private PostgreSQL is not running")?.url("crm_reader", "crm"))
}

/// Creates the customer database; answers how many contacts PostgreSQL counts in it.
async fn fill(psql: &Psql, crm: &Psql) -> anyhow::Result<u64> {
    psql.run("CREATE DATABASE crm;", &[]).await?;
    crm.run(include_str!("crm.sql"), &[]).await?;
    for tenant in &TENANTS {
        let variables = [("tenant", tenant.id.to_string()), ("contacts", tenant.contacts.to_string())];
        let variables = variables.each_ref().map(|(name, value)| (*name, value.as_str()));
        crm.run(include_str!("contacts.sql"), &variables).await?;
    }
    let count = crm.run("ANALYZE; SELECT count(*) FROM contacts;", &[]).await?;
    count.parse().with_context(|| format!("psql counted {count:?} contacts"))
}

/// Asks the witnesses, and has two jobs explained.
async fn tell(witnesses: &Witnesses<'_>, jobs: &[Planned]) -> anyhow::Result<Told> {
    witnesses.fetch(jobs).await?;
    let rows = witnesses.ask(jobs).await?;
    let mut partners = Claims::default();
    let files = witnesses.nothing_else(jobs, &rows, &mut partners)?;
    let mut explained = Vec::new();
    for case in [Case::StoppedWhileBuilding, Case::PartnerDown] {
        explained.push(explain(witnesses.operator, the_one(jobs, case)?).await?);
    }
    Ok(Told::new(rows, files, partners, explained))
}

async fn explain(operator: &Operator, planned: &Planned) -> anyhow::Result<Explained> {
    let job = operator.job(planned).await?;
    let command = format!("waybill job explain {} --tenant {}", job.id, job.tenant);
    let record = waybill_operations::jobs::record(&operator.reader, (&job).into()).await?;
    Ok(Explained { command, story: explain::Story::of(&record) })
}

/// The jobs that have not ended, in words.
async fn open(operator: &Operator, jobs: &[Planned]) -> anyhow::Result<String> {
    let found = watch::all(&operator.reader).await?;
    let status = |job: &Planned| found.get(&job.id).map(|row| row.status);
    let open = jobs.iter().filter(|job| !status(job).is_some_and(Status::is_terminal));
    Ok(open
        .map(|job| format!("{} ({})", job.key, status(job).map_or("gone", Status::as_str)))
        .collect::<Vec<_>>()
        .join(", "))
}
