//! [`SftpPartner`]: an installation with one partner, whose SFTP server the test controls.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a panic is the failed test")]

use std::ops::Deref;
use std::time::Duration;

use anyhow::Context as _;
use sqlx::{ConnectOptions as _, Connection as _};
use waybill_embedded::postgres::SUPERUSER;

use crate::installation::ROWS;
use crate::nats::NatsServer;
use crate::sftp_server::{Action, Behaviour, Event, Fault, Gate, When};
use crate::switchover::Pair;
use crate::{CommandOutput, Database, Installation, Process, Reach, SftpServer, failover, wait};

/// Contract terms of a partner who publishes whole files and keeps them for an hour.
pub const KEEPS: &str =
    "publishes_whole = true\none_name_space = true\nmay_remove_temporaries = true\nkeeps_seconds = 3600";
/// Contract terms of a partner who writes acknowledgments.
pub const ANSWERS: &str = r"acknowledgment = { name = '{final}.ack', accept = '^OK (?P<key>\S+)', refuse = '^NO (?P<key>\S+)', period_seconds = 600 }";
/// Contract terms of a partner who waits for a trigger file.
pub const TRIGGER: &str = "auxiliary = [{ name = '{final}.done', trigger = true }]";
/// Contract terms of a partner who gets every file under the same name.
pub const REUSED: &str = "names_reused = true\noverwrites_last = 'their mail'";
/// The options that a person's decision requires.
pub const DECIDED: &str = "--reason asked --evidence ticket";

/// A configuration with short intervals. The doctor's checks cost the database more than all the rest, so they run less
/// often.
const IMPATIENT: &str = "
plugins = { every_seconds = 1 }
worker = { lease_seconds = 60, renew_seconds = 1, first_backoff_seconds = 1, longest_backoff_seconds = 1 }
dispatcher = { poll_milliseconds = 100 }
recovery = { every_seconds = 1 }
reconciler = { every_seconds = 1, first_wait_seconds = 1, longest_wait_seconds = 1 }
sweeper = { every_seconds = 1 }
watcher = { every_seconds = 1, checks_every_seconds = 20, quiet_seconds = 1 }
";

/// A server that a host takes for OpenSSH, and so sends several requests at once.
pub fn like_openssh() -> Behaviour {
    Behaviour { extensions: [("lsetstat@openssh.com".to_owned(), "1".to_owned())].into(), ..Behaviour::default() }
}

/// True for the three requests that flush the simulated server's root folder after a publish.
pub fn flushes_folder(event: &Event<'_>) -> bool {
    event.path == "/" && [Action::Open, Action::Fsync, Action::Close].contains(&event.action)
}

/// A migrated [`Installation`] with the partner `acme`, whose in-process server can hold, refuse or collect at a chosen
/// request. No host runs until the test calls [`SftpPartner::host`].
pub struct SftpPartner {
    installation: Installation,
    pub server: SftpServer,
    pub database: Database,
}

impl Deref for SftpPartner {
    type Target = Installation;
    fn deref(&self) -> &Installation {
        &self.installation
    }
}

impl SftpPartner {
    /// `contract` holds lines of `[contract]`. Files are called `KEY.csv`, or `feed.csv` where the contract reuses the name.
    pub async fn new(contract: &[&str]) -> anyhow::Result<Self> {
        Self::on(Database::fresh().await?, contract).await
    }

    /// Like `new`, on a PostgreSQL server of its own that the test can stop or copy.
    pub async fn with_postgres(contract: &[&str]) -> anyhow::Result<(Self, failover::Server)> {
        let postgres = failover::Server::primary().await?;
        let first = postgres.database();
        Installation::on(&first)?.ok("psql $DB -c 'CREATE DATABASE acme'");
        let database = Database::of_server(first.address(), "acme");
        Installation::on(&database)?.ok("waybill migrate --admin-url $DB");
        Ok((Self::on(database, contract).await?, postgres))
    }

    /// Like `new`, on a primary with a synchronous standby. The host's URL and `$DB` name both servers.
    pub async fn with_standby(contract: &[&str]) -> anyhow::Result<(Self, Pair)> {
        let (mut acme, primary) = Box::pin(Self::with_postgres(contract)).await?;
        let pair = Box::pin(Pair::of(primary)).await?;
        acme.installation.environment.extend(["WAYBILL_DATABASE_URL", "DB"].map(|name| (name, pair.url("acme"))));
        Ok((acme, pair))
    }

    /// Like `new`, on a database whose time the test moves.
    pub async fn with_clock(contract: &[&str]) -> anyhow::Result<Self> {
        Self::on(Database::with_clock().await?, contract).await
    }

    pub async fn on(database: Database, contract: &[&str]) -> anyhow::Result<Self> {
        let mut installation = Installation::on(&database)?;
        std::fs::write(installation.path("waybill.toml"), IMPATIENT)?;
        installation.environment.push(("WAYBILL_CONFIG", "waybill.toml".to_owned()));
        let acme = Self { installation, server: SftpServer::start(Behaviour::default()).await?, database };
        acme.add("acme", &login(&Reach::in_process(&acme.server, &acme.path(""))?), contract);
        Ok(acme)
    }

    pub fn add(&self, name: &str, to: &str, contract: &[&str]) {
        let trigger = if contract.contains(&TRIGGER) { "--done-file '{final}.done'" } else { "" };
        self.ok(&format!("waybill partner add {name} {to} {ROWS} {trigger} --file-name '{{key}}.csv' --no-check"));
        let manifest = format!("partners/{name}/partner.toml");
        self.edit(&manifest, "[contract]", &format!("[contract]\n{}", contract.join("\n").replace(TRIGGER, "")));
        if contract.contains(&REUSED) {
            self.edit(&manifest, "{key}.csv", "feed.csv");
        }
    }

    #[track_caller]
    pub fn edit(&self, file: &str, old: &str, new: &str) {
        let text = self.read(file).unwrap();
        assert!(text.contains(old), "{text}");
        std::fs::write(self.path(file), text.replace(old, new)).unwrap();
    }

    pub fn set_query(&self, sql: &str) {
        self.edit(
            "partners/acme/destinations.toml",
            "SELECT * FROM (VALUES (1, 'Ann'), (2, 'Jürg')) t (id, name)",
            sql,
        );
    }

    /// Shortens the leases, for a host that will be killed.
    pub fn short_leases(&self) {
        self.edit("waybill.toml", "lease_seconds = 60", "lease_seconds = 4");
    }

    /// For a test that waits for messages about the doctor's findings.
    pub fn frequent_checks(&self) {
        self.edit("waybill.toml", "checks_every_seconds = 20", "checks_every_seconds = 2");
    }

    /// From now on, the host makes later checks of the partner's server only when a person asks.
    pub fn no_later_checks(&self) {
        self.edit("waybill.toml", "wait_seconds = 1", "wait_seconds = 3600");
    }

    /// Starts a host and runs the server check at once, so that a fault which the test injects later cannot hit its scratch
    /// files.
    pub async fn host(&self) -> anyhow::Result<Process> {
        let host = self.serve(&["acme"]).await?;
        self.ok("waybill partner check acme");
        Ok(host)
    }

    #[track_caller]
    pub fn create(&self, key: &str) -> String {
        self.create_at("acme", key)
    }

    #[track_caller]
    pub fn create_at(&self, destination: &str, key: &str) -> String {
        self.ok(&format!("waybill job create --destination {destination} --key {key} --json")).json()["job"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Retries a failed job, and returns the id of the replacement.
    #[track_caller]
    pub fn retry(&self, job: &str, options: &str) -> String {
        self.replacement(&format!("retry {job} {options}"))
    }

    /// Resends a file whose outcome is unknown, and returns the id of the replacement.
    #[track_caller]
    pub fn resend_anyway(&self, job: &str, options: &str) -> String {
        self.replacement(&format!("resend {job} --anyway {options}"))
    }

    #[track_caller]
    fn replacement(&self, command: &str) -> String {
        let made = self.ok(&format!("waybill job {command} --reason again --json"));
        made.json()["replacement"].as_str().with_context(|| made.said.clone()).unwrap().to_owned()
    }

    /// The newest job with this delivery key, as `waybill job list --json` has it.
    #[track_caller]
    pub fn listed(&self, key: &str) -> serde_json::Value {
        self.ok(&format!("waybill job list --key {key} --json")).json()[0].clone()
    }

    /// The job's terms, such as its serial number, as `job explain --full --json` has them.
    pub fn details(&self, job: &str) -> serde_json::Value {
        self.ok(&format!("waybill job explain {job} --full --json")).json()["details"].clone()
    }

    pub fn explain(&self, job: &str) -> CommandOutput {
        self.ok(&format!("waybill job explain {job} --full"))
    }

    /// Repeats a command until it says this.
    pub async fn until(&self, script: &str, text: &str) -> anyhow::Result<CommandOutput> {
        let mut pause = Duration::from_millis(200);
        let said = wait::until(text, async || {
            tokio::time::sleep(pause).await;
            pause = Duration::from_millis(400);
            Ok(Some(self.run(script)).filter(|ran| ran.said.contains(text)))
        });
        said.await.with_context(|| self.run(script).said)
    }

    /// Waits until `waybill job explain --full` says this about the job.
    pub async fn tells(&self, job: &str, text: &str) -> anyhow::Result<CommandOutput> {
        self.until(&format!("waybill job explain {job} --full"), text).await
    }

    /// Waits for this state, and fails at once at another that is final.
    pub async fn becomes(&self, job: &str, state: &str) -> anyhow::Result<()> {
        let reached = wait::until(state, async || {
            self.pause_until_moved(job, state).await;
            let story = self.ok(&format!("waybill job explain {job} --json")).json();
            let now = story["state"].as_str().unwrap();
            anyhow::ensure!(now == state || !(now == "Completed" || now.starts_with("Failed")), "not {state}");
            Ok((now == state).then_some(()))
        });
        reached.await.with_context(|| self.explain(job).said)
    }

    /// Pauses between two calls of `job explain`, each of which costs about as much as a delivery. It also waits for up to
    /// two seconds while the job is still under way and not yet in this state.
    async fn pause_until_moved(&self, job: &str, state: &str) {
        const UNDER_WAY: &str = "SELECT EXISTS (SELECT FROM export_jobs WHERE $1 IN (id::text, delivery_key) \
            AND status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown') AND NOT starts_with($2, status))";
        let watching = async {
            let mut connection = self.database.options(SUPERUSER).connect().await?;
            while sqlx::query_scalar(UNDER_WAY).bind(job).bind(state).fetch_one(&mut connection).await? {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            connection.close().await
        };
        // The test may have stopped or replaced this server. Then only the pause remains.
        let watching = tokio::time::timeout(Duration::from_secs(2), watching);
        let (_watched, ()) = tokio::join!(watching, tokio::time::sleep(Duration::from_millis(200)));
    }

    pub async fn delivered(&self, key: &str) -> anyhow::Result<String> {
        let job = self.create(key);
        self.becomes(&job, "Completed").await.map(|()| job)
    }

    /// Creates a job whose connection drops during the upload, and waits until it has failed.
    pub async fn unsent(&self, key: &str) -> anyhow::Result<String> {
        self.server.once(When::Before, Action::Write, Fault::Cut);
        let job = self.create(key);
        self.becomes(&job, "Failed/NotDelivered").await.map(|()| job)
    }

    /// From now on the partner takes files with this ending as soon as they appear.
    pub fn collects(&self, ending: &'static str) {
        self.server.set_behaviour(Behaviour::default().collecting(move |name| name.ends_with(ending)));
    }

    /// Holds the reply to the close of a file with this ending.
    pub fn hold_close(&self, ending: &'static str) -> Gate {
        let gate = Gate::default();
        let mut fault = Some(Fault::Wait(gate.clone()));
        self.server.hook(move |event| {
            fault
                .take_if(|_| (event.when, event.action) == (When::After, Action::Close) && event.path.ends_with(ending))
        });
        gate
    }

    /// Replaces the empty `scope` of a partner's destination with these lines.
    pub fn rule(&self, partner: &str, rules: &str) {
        self.edit(&format!("partners/{partner}/destinations.toml"), "scope = []", rules);
    }

    /// Lets jobs of a partner's destination upload a file.
    pub fn allow_uploads(&self, partner: &str) {
        let file = format!("partners/{partner}/destinations.toml");
        self.edit(&file, "[destination.rules]", "[destination.rules]\nfiles = true");
    }

    /// Counts rows. `query` is what follows `FROM`.
    pub fn count(&self, query: &str) -> usize {
        self.ok(&format!("psql $DB -Atc \"SELECT count(*) FROM {query}\"")).stdout.trim().parse().unwrap()
    }

    pub async fn completes(&self, jobs: usize) -> anyhow::Result<()> {
        let done = wait::until_within(Duration::from_secs(150), "the jobs", async || {
            tokio::time::sleep(Duration::from_millis(500)).await;
            Ok((self.count("export_jobs WHERE status = 'Completed'") >= jobs).then_some(()))
        });
        done.await.with_context(|| self.run("waybill job list; waybill partner list").said)
    }

    pub fn use_nats(&self, nats: &NatsServer) {
        self.edit("waybill.toml", "plugins =", &format!("broker.nats_url = '{}'\nplugins =", nats.url()));
    }

    /// How often the file of this key was written, by the server's own log.
    pub fn publishes(&self, key: &str) -> usize {
        self.server.times_written(&format!("/{key}.csv"))
    }
}

/// Options of `partner add` for a server with a password.
pub fn login(reach: &Reach) -> String {
    let Reach { user, port, host_key, secret, .. } = reach;
    format!("--to sftp://{user}@127.0.0.1:{port} --host-key '{host_key}' --{}", secret.replace("_file =", "-file"))
}
