//! What version 0.2.0 exported as `waybill::upkeep`.
#![expect(deprecated, reason = "the released bundles are deprecated for outside callers")]

use std::path::PathBuf;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
pub use waybill_upkeep::{
    BundleChange as Registered, Dispatcher, DispatcherError, DispatcherSettings, Drained, LookResult as Looked,
    ReconcilerSettings, RecoverySettings, RecoverySummary as Recovered, RegistrarError, Sweeper,
    with_grace_period as within,
};

use super::plugin::{Destination, Manifest, Plugins, Registry};
use super::remote::SessionLimits;
use super::store::{Joining, Pool, StoreError};

pub async fn keep<T, E: std::error::Error>(
    duty: &'static str,
    every: Duration,
    stop: &CancellationToken,
    run_once: impl AsyncFn() -> Result<T, E>,
) {
    waybill_upkeep::run_periodically(duty, every, stop, &tokio::sync::Notify::new(), || run_once()).await;
}

/// A [`waybill_upkeep::Registrar`] with the released names of its methods.
pub struct Registrar(waybill_upkeep::Registrar);

impl Registrar {
    pub fn new(pool: Pool, plugins: Plugins, partners: PathBuf, registry: Registry) -> Self {
        Self(waybill_upkeep::Registrar::new(pool, plugins.0, partners, registry.0))
    }

    #[must_use]
    pub fn looking_every(self, every: Duration) -> Self {
        Self(self.0.scanning_every(every))
    }

    #[must_use]
    pub fn until(self, stop: CancellationToken) -> Self {
        Self(self.0.until(stop))
    }

    pub async fn look_once(&self) -> Result<Vec<Registered>, RegistrarError> {
        self.0.scan_once().await
    }

    pub async fn uncompiled(&self) -> Vec<String> {
        self.0.uncompiled().await
    }

    pub async fn run_once(&self) -> Result<Vec<Registered>, RegistrarError> {
        self.0.run_once().await
    }
}

pub fn in_words(manifest: &Manifest, destination: &Destination, joining: &Joining) -> Option<String> {
    waybill_upkeep::registration_problem(&manifest.current(), &destination.current(), joining)
}

/// A [`waybill_upkeep::Inspector`] that takes the released [`Registry`].
#[derive(Clone)]
pub struct Inspector(waybill_upkeep::Inspector);

impl Inspector {
    pub fn new(registry: Registry, limits: SessionLimits) -> Self {
        Self(waybill_upkeep::Inspector::new(registry.0, limits))
    }
}

/// A [`waybill_upkeep::Recovery`] that takes the released [`Inspector`].
pub struct Recovery(waybill_upkeep::Recovery);

impl Recovery {
    pub fn new(pool: Pool, inspector: Inspector, settings: RecoverySettings) -> Self {
        Self(waybill_upkeep::Recovery::new(pool, inspector.0, settings))
    }

    pub async fn run_once(&self) -> Result<Recovered, StoreError> {
        self.0.run_once().await
    }
}

/// A [`waybill_upkeep::Reconciler`] that takes the released [`Inspector`].
pub struct Reconciler(waybill_upkeep::Reconciler);

impl Reconciler {
    pub fn new(pool: Pool, inspector: Inspector, settings: ReconcilerSettings) -> Self {
        Self(waybill_upkeep::Reconciler::new(pool, inspector.0, settings))
    }

    #[must_use]
    pub fn until(self, stop: CancellationToken) -> Self {
        Self(self.0.until(stop))
    }

    pub async fn run_once(&self) -> Result<Vec<Looked>, StoreError> {
        self.0.run_once().await
    }
}
