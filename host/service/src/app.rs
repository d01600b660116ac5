//! Starts a host from its configuration, and runs it until it is told to stop.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use waybill_broker::Nats;
use waybill_delivery::Worker;
use waybill_plugin::{PluginSettings, Plugins, Registry};
use waybill_rules::job::status::Role;
use waybill_store::Pool;
use waybill_store::hosts::{self, HostRole};
use waybill_upkeep::{BundleChange, Duties, Registrar};
use waybill_web::links::ConsoleAddress;

use crate::assembly::Assembly;
use crate::config::Config;
use crate::database::report_database;
pub use crate::database::{Embedded, connect, embedded_url, has_embedded, running_embedded_url, start_embedded};
pub use crate::reload::ReadConfig;
use crate::reload::{LastReload, Reloader};

/// The longest pause between the two scans of the partners directory at start.
const LONGEST_GAP: Duration = Duration::from_secs(2);
/// How long connections may take to close. Any that remain are closed when the process ends.
const CLOSE_WITHIN: Duration = Duration::from_secs(5);

pub struct Host {
    name: String,
    worker: Option<Worker>,
    registrar: Option<Arc<Registrar>>,
    /// Behind a lock only so that a host can be shared between threads.
    duties: tokio::sync::Mutex<Duties>,
    pool: Pool,
    pools: Vec<Pool>,
    shutdown: CancellationToken,
    grace: Duration,
    summary: String,
    api_url: Option<String>,
    reloader: Option<Reloader>,
}

impl Host {
    /// Connects, scans the partners directory, and serves the bundles that are already compiled. The others are
    /// compiled while the host runs, so that one large component does not delay the other partners.
    pub async fn start(config: &Config, shutdown: CancellationToken) -> anyhow::Result<Self> {
        waybill_telemetry::metric::collect();
        waybill_telemetry::trace::name_ignored_variables();
        let has = |role| config.runs(role);
        let nats = match config.broker.nats().filter(|_| has(HostRole::Worker) || has(HostRole::Upkeep)) {
            Some(settings) => Some(Nats::connect(&settings).await.map_err(|error| anyhow!("[broker] {error}"))?),
            None => None,
        };
        let duties = Duties::until(&shutdown);
        let mut parts = Assembly {
            config,
            name: worker_name(),
            stop: shutdown.clone(),
            registry: Registry::default(),
            nats,
            duties,
            pools: Vec::new(),
            console: ConsoleAddress::default(),
            channels: None,
            provider: None,
            last_reload: watch::Sender::new(LastReload::default()),
        };
        parts.console.offer(config.http.public_url.as_deref());
        let worker = if has(HostRole::Worker) { Some(Box::pin(parts.worker()).await?) } else { None };
        if has(HostRole::Upkeep) {
            Box::pin(parts.upkeep()).await?;
        }
        let url = Box::pin(parts.http(has(HostRole::Api))).await?;
        parts.console.offer(url.as_deref().filter(|_| has(HostRole::Api)));
        let pool = parts.any_pool()?;
        report_database(config, &pool).await?;
        let (registrar, served) = Box::pin(registrar(&mut parts)).await?.unzip();
        Box::pin(parts.heartbeat(
            HostRole::ALL.into_iter().filter(|role| has(*role)).collect(),
            registrar.as_deref(),
            url.clone(),
        ))
        .await?;
        let offers = if has(HostRole::Api) {
            "the console; the API is described at /v1/docs"
        } else {
            "health and metrics only"
        };
        let listening = url.as_ref().map(|url| format!("listening on {url} ({offers})\n"));
        Ok(Self {
            name: parts.name,
            worker,
            registrar,
            duties: parts.duties.into(),
            pool,
            pools: parts.pools,
            shutdown,
            grace: config.worker.shutdown(),
            summary: served.into_iter().chain(listening).collect(),
            api_url: url.filter(|_| has(HostRole::Api)),
            reloader: Some(Reloader {
                started: config.clone(),
                channels: parts.channels,
                provider: parts.provider,
                last: parts.last_reload,
            }),
        })
    }

    /// Makes the host reload its configuration whenever `requests` is notified. That needs a runtime with several threads.
    #[must_use]
    pub fn reloading(mut self, requests: Arc<Notify>, read: ReadConfig) -> Self {
        if let Some(reloader) = self.reloader.take() {
            self.duties.get_mut().add_endless(reloader.run(requests, read));
        }
        self
    }

    pub fn summary(&self) -> String {
        self.summary.clone()
    }

    /// Waits until every bundle is served or refused. A running host reaches that state without this call.
    pub async fn serve_all(&self) -> anyhow::Result<()> {
        if let Some(registrar) = &self.registrar {
            registrar.run_once().await?;
        }
        Ok(())
    }

    /// Ends when the bundles that are still compiling are served or refused. It is `None` if there are none.
    pub async fn compilation(&self) -> Option<impl Future<Output = ()> + use<>> {
        let registrar = Arc::clone(self.registrar.as_ref()?);
        let is_compiling = !registrar.uncompiled().await.is_empty();
        is_compiling.then_some(async move {
            while !registrar.uncompiled().await.is_empty() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        })
    }

    /// A link that signs in at this host as an admin, if it serves the API.
    pub async fn sign_in_link(&self) -> anyhow::Result<Option<String>> {
        let Some(url) = &self.api_url else { return Ok(None) };
        Ok(Some(waybill_web::sign_in_link(&self.pool, url).await?))
    }

    /// Runs until shutdown, and then for at most the grace period. Returns whether all work ended in time.
    pub async fn run(self) -> bool {
        let worker = self.worker.map_or_default(|worker| worker.spawn(self.shutdown, self.grace));
        let (kept, ended) = tokio::join!(self.duties.into_inner().run(self.grace), worker.join_all());
        if !matches!(
            tokio::time::timeout(Duration::from_secs(1), hosts::stopped(&self.pool, &self.name)).await,
            Ok(Ok(()))
        ) {
            tracing::warn!("the shutdown could not be recorded, so `waybill host list` will show this host as silent");
        }
        let closing = futures::future::join_all(self.pools.iter().map(Pool::close));
        let closed = tokio::time::timeout(CLOSE_WITHIN, closing).await.is_ok();
        kept && closed && ended.iter().all(|ended| *ended)
    }
}

/// Starts the registrar, and returns it with a summary of what it serves. An API-only host needs none.
async fn registrar(parts: &mut Assembly<'_>) -> anyhow::Result<Option<(Arc<Registrar>, String)>> {
    let Some(pool) = parts.pool(&[Role::Worker, Role::Recovery]) else { return Ok(None) };
    let Config { directories, plugins: settings, .. } = parts.config;
    let compiled = parts.config.partners_directory().compiled;
    let plugins = Plugins::open(&PluginSettings { most: Some(settings.limits), ..PluginSettings::new(compiled) })?;
    let plugins = plugins.requiring(parts.config.signature_policy());
    if let Some(fault) = parts.config.signers_fault() {
        anyhow::bail!(fault);
    }
    let every = Duration::from_secs(settings.every_seconds);
    let registrar = Registrar::new(pool, plugins, directories.partners.clone(), parts.registry.clone());
    let registrar = Arc::new(registrar.for_host(&parts.name).scanning_every(every).until(parts.stop.clone()));
    let registered = registrar.scan_at_start(every.min(LONGEST_GAP)).await?;
    let summary = summary(&parts.registry, &registered, &registrar.uncompiled().await, &directories.partners);
    parts.duties.every("registrar", every, Arc::clone(&registrar), |duty| Box::pin(duty.run_once()));
    Ok(Some((registrar, summary)))
}

fn summary(registry: &Registry, registered: &[BundleChange], uncompiled: &[String], partners: &Path) -> String {
    let mut bundles = registry.bundles();
    bundles.retain(|bundle| !bundle.destinations.is_empty());
    let partners_of = if bundles.len() == 1 { "partner" } else { "partners" };
    let mut text =
        format!("serving {} {partners_of} from {} (changes are picked up):\n", bundles.len(), partners.display());
    // Writing to a string cannot fail.
    for bundle in &bundles {
        for destination in &bundle.destinations {
            let _ = writeln!(text, "  {} → {} ({})", bundle.partner, destination.name, destination.id);
        }
    }
    for refused in registered {
        if let BundleChange::Refused { why, .. } = refused {
            let _ = writeln!(text, "  {why}");
        }
    }
    for bundle in uncompiled {
        let _ = writeln!(text, "  bundle {bundle} is still compiling; it will be served when ready");
    }
    let has_refused = registered.iter().any(|change| matches!(change, BundleChange::Refused { .. }));
    if bundles.is_empty() && uncompiled.is_empty() && !has_refused {
        let _ = writeln!(text, "  add a bundle there to start delivering: waybill partner add --help");
    }
    text
}

/// Returns a name that is unique to this process. It has a random part, because process ids are reused.
fn worker_name() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let host = host.trim();
    let host = if host.is_empty() { "host" } else { host };
    format!("{host}-{}-{:08x}", std::process::id(), rand::random::<u32>())
}
