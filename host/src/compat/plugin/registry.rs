//! The loader and the registry, which take and return bundles in their released shape.

use std::path::Path;
use std::sync::Arc;

use uuid::Uuid;
use waybill_bundle::BundleError;
use waybill_plugin::{PluginError, PluginSettings};

use super::bundle::Bundle;
use super::destination::Destination;

#[derive(Clone)]
pub struct Plugins(pub(crate) waybill_plugin::Plugins);

impl Plugins {
    pub fn open(settings: &PluginSettings) -> Result<Self, PluginError> {
        waybill_plugin::Plugins::open(settings).map(Self)
    }

    pub async fn load_one(&self, directory: &Path) -> Result<Bundle, BundleError> {
        self.0.load_one(directory).await.and_then(whole)
    }

    pub async fn load_compiled(&self, directory: &Path) -> Result<Bundle, BundleError> {
        self.0.load_compiled(directory).await.and_then(whole)
    }

    pub async fn load_alone(&self, directory: &Path) -> Result<Bundle, BundleError> {
        self.0.load_alone(directory).await.map(Bundle::of)
    }
}

#[derive(Debug, Clone)]
pub struct Served {
    pub bundle: Arc<Bundle>,
    pub destination: Arc<Destination>,
}

#[derive(Debug, Clone, Default)]
pub struct Registry(pub(crate) waybill_plugin::Registry);

impl Registry {
    pub fn new(bundles: Vec<Arc<Bundle>>) -> Self {
        let registry = Self::default();
        registry.replace(bundles);
        registry
    }

    pub fn replace(&self, bundles: Vec<Arc<Bundle>>) {
        self.0.replace(bundles.into_iter().map(|bundle| bundle.current()).collect());
    }

    pub fn bundles(&self) -> Vec<Arc<Bundle>> {
        self.0.bundles().into_iter().map(released).collect()
    }

    pub fn find(&self, destination: Uuid) -> Option<Served> {
        let bundle = released(self.0.find(destination)?.bundle);
        Some(Served { destination: Arc::clone(bundle.destination(destination)?), bundle })
    }

    pub fn destinations(&self) -> Vec<Uuid> {
        self.0.destinations()
    }
}

/// The released shape has no place for refused destinations, so one of them refuses the bundle.
fn whole(bundle: waybill_plugin::Bundle) -> Result<Bundle, BundleError> {
    match bundle.refused.first() {
        Some(first) => Err(BundleError { bundle: bundle.directory.clone(), fault: first.fault.clone() }),
        None => Ok(Bundle::of(bundle)),
    }
}

fn released(bundle: Arc<waybill_plugin::Bundle>) -> Arc<Bundle> {
    Arc::new(Bundle::of(Arc::unwrap_or_clone(bundle)))
}
