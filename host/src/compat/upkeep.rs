//! What version 0.2.0 exported as `waybill::upkeep`.

use std::path::PathBuf;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
pub use waybill_upkeep::{
    BundleChange as Registered, Dispatcher, DispatcherError, DispatcherSettings, Drained, Inspector,
    LookResult as Looked, Reconciler, ReconcilerSettings, Recovery, RecoverySettings, RecoverySummary as Recovered,
    RegistrarError, Sweeper, registration_problem as in_words, with_grace_period as within,
};

use super::plugin::{Plugins, Registry};
use super::store::Pool;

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
        Self(waybill_upkeep::Registrar::new(pool, plugins, partners, registry))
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
