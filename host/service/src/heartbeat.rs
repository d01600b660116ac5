//! Writes a host's heartbeat, with the facts that `waybill doctor` can learn only from the host itself. It also stops a
//! host whose version is too old for the schema after a migration.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_broker::Nats;
use waybill_plugin::Registry;
use waybill_rules::job::status::Role;
use waybill_store::hosts::{self, HEARTBEAT, HostReport, HostRole, Refusals, RefusedProtection, Signer};
use waybill_store::{Pool, SchemaError, StoreError};

use crate::expiries::Expiries;
use crate::reload::LastReload;

pub(crate) struct Heartbeat {
    pub pool: Pool,
    /// All pools of the host.
    pub pools: Vec<Pool>,
    pub name: String,
    pub roles: Vec<HostRole>,
    pub registry: Registry,
    /// Why bundles are refused. A host that only serves the API loads no bundles.
    pub refusals: Option<watch::Receiver<Refusals>>,
    pub refused_protection: Option<watch::Receiver<RefusedProtection>>,
    pub signers: Option<watch::Receiver<Vec<Signer>>>,
    pub nats: Option<Nats>,
    pub data: PathBuf,
    /// The fields of the report that never change.
    pub report: HostReport,
    pub expiries: Expiries,
    /// How long the database's disk counts as full after a refused statement.
    pub disk_full_for: Duration,
    /// Shuts the host down.
    pub stop: CancellationToken,
    pub last_reload: watch::Receiver<LastReload>,
    pub last: Mutex<Option<Beat>>,
}

pub(crate) struct Beat {
    at: Instant,
    refused: Refusals,
    refused_protection: RefusedProtection,
    signers: Vec<Signer>,
    serves: Vec<Uuid>,
    broker_unreachable: bool,
    database_full: bool,
    reload: LastReload,
}

impl Heartbeat {
    /// Writes a heartbeat when one is due, or when something that other hosts rely on has changed.
    pub async fn run_once(&self) -> Result<(), StoreError> {
        let (mut last, serves) = (self.last.lock().await, self.registry.destinations());
        let broker_unreachable = match &self.nats {
            Some(nats) => !nats.is_usable().await,
            None => false,
        };
        let refused = self.refusals.as_ref().map_or_default(|refusals| refusals.borrow().clone());
        let refused_protection = self.refused_protection.as_ref().map_or_default(|asked| asked.borrow().clone());
        let signers = self.signers.as_ref().map_or_default(|signers| signers.borrow().clone());
        let reload = self.last_reload.borrow().clone();
        let since_full = waybill_store::since_disk_was_full();
        let database_full = since_full.is_some_and(|since| since < self.disk_full_for);
        if last.as_ref().is_some_and(|last| {
            last.at.elapsed() < HEARTBEAT
                && last.serves == serves
                && last.refused == refused
                && last.refused_protection == refused_protection
                && last.signers == signers
                && last.reload == reload
                && last.database_full == database_full
                && last.broker_unreachable == broker_unreachable
        }) {
            return Ok(());
        }
        match waybill_store::installation(&self.pool).await {
            Err(error @ (SchemaError::Newer { .. } | SchemaError::OtherBuild { .. })) => {
                tracing::error!(%error, "this host is shutting down");
                self.stop.cancel();
                return Ok(());
            }
            Err(SchemaError::Store(error)) => return Err(error),
            // A missing, older or half-migrated schema means that a restore is under way, which recovery mode handles.
            Ok(_) | Err(SchemaError::Missing | SchemaError::Older { .. } | SchemaError::Unfinished) => {}
        }
        waybill_telemetry::metric::collect();
        crate::memory::release_freed();
        if self.roles.contains(&HostRole::Worker) {
            waybill_delivery::register_metrics(&self.registry);
        }
        let theirs = waybill_store::clock(&self.pool).await?;
        let retired = waybill_store::retirements::retired(&self.pool).await?;
        let report = HostReport {
            refused_protection: refused_protection.clone(),
            signers: signers.clone(),
            unsigned_url_files: Vec::new(),
            refused_bundles: refused.keys().cloned().collect(),
            refused_destinations: refused.clone(),
            clock_ahead_seconds: (waybill_telemetry::wall_clock() - theirs).as_seconds_f64(),
            free_mib: rustix::fs::statvfs(&self.data)
                .ok()
                .map(|disk| u32::try_from(disk.f_bavail.saturating_mul(disk.f_frsize) >> 20).unwrap_or(u32::MAX)),
            broker_unreachable,
            expiries: self.expiries.read(&self.registry, &retired).await,
            signs_finished_files: signs_finished_files(&self.registry, &retired),
            reload_refused: reload.is_refused,
            needs_restart: reload.needs_restart.clone(),
            refused_logins: self.refused_logins().await,
            database_full,
            database_full_at: since_full.map(|since| (theirs - since).into()),
            journal_gap: match self.pools.iter().find(|pool| pool.role() == Role::Worker) {
                Some(pool) => waybill_store::journal_gap(pool).await,
                None => None,
            },
            ..self.report.clone()
        };
        hosts::heartbeat(&self.pool, &self.name, &self.roles, &serves, &report).await?;
        *last = Some(Beat {
            at: Instant::now(),
            refused,
            refused_protection,
            signers,
            serves,
            broker_unreachable,
            database_full,
            reload,
        });
        Ok(())
    }

    async fn refused_logins(&self) -> Vec<String> {
        let mut refused = BTreeSet::new();
        for pool in &self.pools {
            if pool.is_locked_out().await {
                refused.insert(pool.role().login().to_owned());
            }
        }
        refused.into_iter().collect()
    }
}

/// Wakes the heartbeat whenever `facts` change, so that the doctor does not report their earlier state until the next poll.
pub(crate) async fn wake_on_change<T>(mut facts: watch::Receiver<T>, heartbeat: Arc<Notify>) {
    while facts.changed().await.is_ok() {
        heartbeat.notify_one();
    }
}

fn signs_finished_files(registry: &Registry, retired: &[Uuid]) -> Vec<String> {
    let bundles = registry.bundles();
    let signing = bundles
        .iter()
        .flat_map(|bundle| &bundle.destinations)
        .filter(|one| one.signs_finished_files() && !retired.contains(&one.id));
    signing.map(|one| format!("{} of {}", one.name, one.tenant)).collect()
}
