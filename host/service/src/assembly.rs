//! Assembles a host from its components. Each of the host's roles connects only as the database roles that it needs.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use waybill_answers::AnswerFetcher;
use waybill_api::relay::Responder;
use waybill_api::{Gateway, LocalWorker};
use waybill_attempt::SharedResources;
use waybill_broker::{Nats, Publisher, Receiver};
use waybill_delivery::{RetrySettings, Worker, WorkerParts};
use waybill_operations::attention::watcher::Watcher;
use waybill_operations::bundles::query_checker::QueryChecker;
use waybill_operations::rows::Balancer;
use waybill_outbox::{DispatcherSettings, DrainPolicy};
use waybill_plugin::Registry;
use waybill_remote::{SessionCache, SessionLimits};
use waybill_rules::job::status::Role;
use waybill_spool::Spool;
use waybill_store::hosts::{HostReport, HostRole};
use waybill_store::{self as store, Pool};
use waybill_upkeep::{
    self as upkeep, Duties, Reconciler, ReconcilerSettings, Recovery, RecoverySettings, StreamKeeper,
};
use waybill_web::links::ConsoleAddress;
use waybill_web::notify::HeartbeatUrl;
use waybill_web::{CurrentProvider, Server};

use crate::channels::{Channels, DrainParts};
use crate::check::NOTHING_TO_DO;
use crate::config::Config;
use crate::expiries::Expiries;
use crate::heartbeat::{Heartbeat, wake_on_change};
use crate::reload::LastReload;
use crate::self_check::{FailedRuns, SelfCheck};
use crate::{database, logins};

/// How long a received wake-up is kept from other workers; policy and claim fit into it many times.
const HOLD: Duration = Duration::from_secs(30);
/// How often the broker is polled when it sends no notification. This bounds how late a delayed wake-up is received.
const POLL: Duration = Duration::from_secs(1);
/// Jobs that are created within this time share one notification of the dispatcher, and so one page of the outbox.
const BETWEEN_HINTS: Duration = Duration::from_millis(20);

pub(crate) struct Assembly<'a> {
    pub config: &'a Config,
    pub name: String,
    pub stop: CancellationToken,
    pub registry: Registry,
    pub nats: Option<Nats>,
    pub duties: Duties,
    pub pools: Vec<Pool>,
    pub console: ConsoleAddress,
    /// The parts that a reload replaces, if the host has them.
    pub channels: Option<Channels>,
    pub provider: Option<CurrentProvider>,
    pub last_reload: watch::Sender<LastReload>,
}

impl Assembly<'_> {
    async fn open(&mut self, role: Role, connections: u32) -> anyhow::Result<Pool> {
        let pool = database::open(self.config, role, connections).await?;
        self.pools.push(pool.clone());
        Ok(pool)
    }

    /// Returns the first pool of the first of these database roles that is connected.
    pub fn pool(&self, roles: &[Role]) -> Option<Pool> {
        roles.iter().find_map(|role| self.pools.iter().find(|pool| pool.role() == *role)).cloned()
    }

    /// Returns a pool for the work that every host does, whatever its roles.
    pub fn any_pool(&self) -> anyhow::Result<Pool> {
        self.pool(&[Role::Api, Role::Recovery, Role::Worker]).context(NOTHING_TO_DO)
    }

    pub async fn worker(&mut self) -> anyhow::Result<Worker> {
        let settings = &self.config.worker;
        let pool = self
            .open(Role::Worker, u32::try_from(settings.concurrency).unwrap_or(u32::MAX).saturating_add(4).min(64))
            .await?;
        let responder = Responder::new(pool.clone(), self.registry.clone(), self.config.partners_directory());
        self.duties.every("responder", POLL, responder, |duty| Box::pin(duty.run_once()));
        let data = &self.config.directories.data;
        std::fs::create_dir_all(data)
            .with_context(|| format!("the data directory {} cannot be created", data.display()))?;
        store::journal_witness(&pool).await?;
        Box::pin(store::register_journal(&pool)).await?;
        self.duties.every("journal_keeper", 2 * POLL, pool.clone(), |pool| Box::pin(store::register_journal(pool)));
        let idle = Duration::from_secs(settings.session_idle_seconds);
        let logins = logins::across_hosts(&pool).checking(Arc::new(upkeep::RecordedMounts(pool.clone())));
        let sessions = SessionCache::with_logins(SessionLimits::default(), idle, logins);
        self.mount_recorder(&pool);
        let spool = Spool::open(&data.join("spool"))?;
        let fetcher = AnswerFetcher {
            memories: waybill_answers::FolderMemories::default(),
            pool: pool.clone(),
            registry: self.registry.clone(),
            sessions: sessions.clone(),
            spool: spool.clone(),
            uploads: self.config.uploads()?,
            stop: self.stop.clone(),
        };
        self.duties.every("answer_fetcher", POLL, fetcher, AnswerFetcher::run_once);
        let balancer = Balancer { pool: pool.clone(), registry: self.registry.clone(), stop: self.stop.clone() };
        self.duties.every(
            "balancer",
            Duration::from_secs(self.config.watcher.every_seconds.into()),
            balancer,
            |duty| Box::pin(duty.run_once()),
        );
        self.duties.every(
            "query_checker",
            Duration::from_secs(self.config.watcher.every_seconds.into()),
            QueryChecker::new(pool.clone(), self.registry.clone(), self.stop.clone()),
            |duty| Box::pin(duty.run_once()),
        );
        let parts = WorkerParts {
            keeper_pool: self.open(Role::Worker, 4).await?,
            receiver: Receiver::new(pool.clone(), &self.name, HOLD).with_nats(self.nats.clone()),
            poll: POLL,
            name: self.name.clone(),
            pool,
            registry: self.registry.clone(),
            resources: SharedResources { spool, sessions },
            uploads: self.config.uploads()?,
            lease: settings.lease(),
            renew_every: settings.renew(),
            watch_stop_every: Duration::from_millis(settings.stop_poll_milliseconds),
            concurrency: settings.concurrency,
            retries: RetrySettings {
                max_attempts: settings.max_attempts,
                first_backoff: Duration::from_secs(settings.first_backoff_seconds),
                longest_backoff: Duration::from_secs(settings.longest_backoff_seconds),
                look_after: Duration::from_secs(self.config.reconciler.first_wait_seconds),
            },
        };
        Ok(Worker::new(parts))
    }

    pub async fn upkeep(&mut self) -> anyhow::Result<()> {
        let (config, seconds) = (self.config, Duration::from_secs);
        self.drains().await?;
        let pool = self.open(Role::Recovery, 4).await?;
        self.mount_recorder(&pool);
        let inspector = upkeep::Inspector::new(self.registry.clone(), SessionLimits::default())
            .beside_workers(seconds(config.worker.session_idle_seconds), logins::across_hosts(&pool));
        let first_wait = seconds(config.reconciler.first_wait_seconds);

        let settings = RecoverySettings {
            owner: self.name.clone(),
            max_attempts: config.worker.max_attempts,
            lease: config.worker.lease(),
            look_after: first_wait,
        };
        let recovery = Recovery::new(pool.clone(), inspector.clone(), settings);
        self.duties
            .every("recovery", seconds(config.recovery.every_seconds), recovery, |duty| Box::pin(duty.run_once()));

        let settings = ReconcilerSettings {
            owner: self.name.clone(),
            lease: seconds(config.reconciler.lease_seconds),
            first_wait,
            longest_wait: seconds(config.reconciler.longest_wait_seconds),
        };
        let reconciler =
            Reconciler::new(self.open(Role::Reconciler, 4).await?, inspector, settings).until(self.stop.clone());
        self.duties.every("reconciler", seconds(config.reconciler.every_seconds), reconciler, |duty| {
            Box::pin(duty.run_once())
        });

        let sweeper = upkeep::Sweeper::new(pool.clone(), seconds(config.sweeper.threshold_seconds))
            .with_database_as_broker(self.nats.is_none());
        self.duties.every("sweeper", seconds(config.sweeper.every_seconds), sweeper, |duty| Box::pin(duty.run_once()));
        let scheduler = upkeep::Scheduler { pool: pool.clone(), registry: self.registry.clone() };
        self.duties.every("scheduler", POLL, scheduler, |duty| Box::pin(duty.run_once()));
        self.watcher(&pool)?;
        self.duties.every(
            "uploads",
            seconds(config.recovery.every_seconds),
            (config.uploads()?, pool.clone()),
            |(uploads, pool)| Box::pin(uploads.sweep(pool)),
        );
        if let Some(nats) = self.nats.clone() {
            let keeper = StreamKeeper::new(nats, pool);
            self.duties.every("stream_keeper", seconds(2), keeper, |duty| Box::pin(duty.run_once()));
        }
        Ok(())
    }

    /// Both the worker and the later checks open directories, and they may run on different machines.
    fn mount_recorder(&mut self, pool: &Pool) {
        let recorder = upkeep::MountRecorder::new(pool.clone(), self.registry.clone(), self.stop.clone());
        let every = Duration::from_secs(self.config.watcher.every_seconds.into());
        self.duties.every("mount_recorder", every, recorder, |duty| Box::pin(duty.run_once()));
    }

    /// Adds the watcher and the host's self-check. The outbox drains must have been added before.
    fn watcher(&mut self, pool: &Pool) -> anyhow::Result<()> {
        let (settings, seconds) = (&self.config.watcher, |count: u32| Duration::from_secs(count.into()));
        let watcher = Watcher {
            pool: pool.clone(),
            quiet: seconds(settings.quiet_seconds),
            unknown_for: seconds(settings.unknown_seconds),
        };
        let (of_watcher, of_checks) = (FailedRuns::default(), FailedRuns::default());
        let self_check = SelfCheck {
            host: self.name.clone(),
            settings: settings.clone(),
            recovery: pool.clone(),
            dispatcher: self.pool(&[Role::Dispatcher]).context("the dispatcher has not logged in")?,
            failed_runs: [of_watcher.clone(), of_checks.clone()],
            channels: self.channels.as_ref().context("the channels are not set up")?.direct.subscribe(),
            heartbeat_url: settings.heartbeat_url.as_deref().map(HeartbeatUrl::new).transpose()?,
        };
        self.duties.add_endless(self_check.run());
        self.duties.every(
            "watcher",
            seconds(settings.every_seconds),
            (watcher.clone(), of_watcher),
            |(duty, failed)| Box::pin(failed.count(duty.run_once())),
        );
        self.duties.every("checks", seconds(settings.checks_every_seconds), (watcher, of_checks), |(duty, failed)| {
            Box::pin(failed.count(duty.examine()))
        });
        Ok(())
    }

    /// Adds the dispatcher, and an outbox drain for each webhook and each channel of mail or chat.
    async fn drains(&mut self) -> anyhow::Result<()> {
        let (given, owner, pool) =
            (&self.config.dispatcher, self.outbox_owner(), self.open(Role::Dispatcher, 3).await?);
        let policy = DrainPolicy {
            claim_leases: given.claim_leases,
            max_claims: given.dead_letter_on_max_claims.then_some(given.max_claims.into()),
            max_failures: given.dead_letter_on_max_failures.then_some(given.max_failures.into()),
        };
        if !policy.claim_leases {
            tracing::warn!(
                "[dispatcher] claim_leases is off: if another host has the role upkeep, broker messages and \
                 webhooks will be sent twice"
            );
        }
        let settings = DispatcherSettings {
            page: given.page,
            lease: Duration::from_secs(given.lease_seconds),
            ..DispatcherSettings::new(&owner)
        };
        let publisher = Publisher::new(pool.clone()).with_nats(self.nats.clone());
        let dispatcher = upkeep::Dispatcher::with_policy(pool.clone(), publisher, settings, policy, self.stop.clone())?;
        let every = Duration::from_millis(given.poll_milliseconds);
        let wake = self.duties.every("dispatcher", every, dispatcher, |duty| Box::pin(duty.run_once()));
        self.duties.add_endless(upkeep::relay_outbox_hints(pool.clone(), wake));
        let parts = DrainParts { pool, owner, policy, console: self.console.clone(), stop: self.stop.clone() };
        let mut channels = Channels::new(parts, every, &mut self.duties);
        let prepared = channels.prepare(self.config)?;
        channels.replace(prepared).await?;
        self.channels = Some(channels);
        Ok(())
    }

    fn outbox_owner(&self) -> String {
        self.config.dispatcher.owner.clone().unwrap_or_else(|| self.name.clone())
    }

    /// Adds the HTTP server if one is configured, and returns the address at which it listens.
    pub async fn http(&mut self, api: bool) -> anyhow::Result<Option<String>> {
        let (settings, wrote) = (&self.config.http, Arc::new(Notify::new()));
        let Some(address) = settings.listen else { return Ok(None) };
        if api {
            let pool = self.open(Role::Api, 8).await?;
            self.duties.every("event_stream", POLL, pool.clone(), |pool| Box::pin(store::events::advance(pool)));
            self.duties.add_endless(hint_dispatchers(pool, Arc::clone(&wrote)));
        }
        let gateway = Gateway {
            corrector: if api && settings.corrections && !settings.read_only {
                Some(self.open(Role::Corrector, 2).await?)
            } else {
                None
            },
            pool: self.any_pool()?,
            worker: self.pool(&[Role::Worker]).map(|pool| LocalWorker { pool, registry: Some(self.registry.clone()) }),
            partners: self.config.partners_directory(),
            uploads: self.config.uploads()?,
            read_only: settings.read_only,
            wrote: Some(wrote),
        };
        let server = Server::bind(address, settings, gateway, api, self.stop.clone()).await?;
        let url = server.url.clone();
        self.provider = Some(server.provider());
        self.duties.add(server.run());
        Ok(Some(url))
    }

    pub async fn heartbeat(
        &mut self,
        roles: Vec<HostRole>,
        registrar: Option<&waybill_upkeep::Registrar>,
        listens_at: Option<String>,
    ) -> anyhow::Result<()> {
        let (config, drains) = (self.config, roles.contains(&HostRole::Upkeep));
        let mut certificates: BTreeSet<_> =
            config.http.certificate_file.iter().chain(&config.uploads.ca_file).cloned().collect();
        for pool in &self.pools {
            certificates.extend(
                waybill_postgres::parse(config.database_url()?, Some(pool.role().login()))?
                    .certificates()
                    .map(PathBuf::from),
            );
        }
        let report = HostReport {
            broker: (roles != [HostRole::Api])
                .then(|| if self.nats.is_some() { "nats" } else { "postgres" }.to_owned()),
            outbox_owner: drains.then(|| self.outbox_owner()),
            claim_leases_off: drains && !config.dispatcher.claim_leases,
            console_url: listens_at
                .filter(|_| roles.contains(&HostRole::Api))
                .map(|own| config.http.public_url.as_ref().map_or(own, |url| url.trim_end_matches('/').to_owned())),
            ..HostReport::default()
        };
        let refusals = registrar.map(waybill_upkeep::Registrar::refusals);
        let heartbeat = Heartbeat {
            refusals: refusals.clone(),
            refused_protection: registrar.map(waybill_upkeep::Registrar::refused_protection),
            signers: registrar.map(waybill_upkeep::Registrar::signers),
            pool: self.any_pool()?,
            pools: self.pools.clone(),
            name: self.name.clone(),
            roles,
            registry: self.registry.clone(),
            nats: self.nats.clone(),
            data: config.directories.data.clone(),
            report,
            expiries: Expiries::new(certificates),
            disk_full_for: config.watcher.disk_full_for(),
            stop: self.stop.clone(),
            last_reload: self.last_reload.subscribe(),
            last: None.into(),
        };
        heartbeat.run_once().await?;
        let wake = self.duties.every("heartbeat", POLL, heartbeat, |duty| Box::pin(duty.run_once()));
        if let Some(refusals) = refusals {
            self.duties.add_endless(wake_on_change(refusals, Arc::clone(&wake)));
        }
        self.duties.add_endless(wake_on_change(self.last_reload.subscribe(), wake));
        Ok(())
    }
}

async fn hint_dispatchers(pool: Pool, wrote: Arc<Notify>) {
    loop {
        wrote.notified().await;
        if let Err(error) = store::hint_outbox(&pool).await {
            tracing::debug!(%error, "the dispatchers were not told; they will look by themselves");
        }
        tokio::time::sleep(BETWEEN_HINTS).await;
    }
}
