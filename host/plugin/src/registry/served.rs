//! The bundles that this host serves now. A caller keeps the bundle that it found, even after a reload.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};

use uuid::Uuid;
use waybill_bundle::signatures::Trust;

use crate::bundle::Bundle;
use crate::destination::Destination;

/// A destination together with its bundle.
#[derive(Debug, Clone)]
pub struct ServedDestination {
    pub bundle: Arc<Bundle>,
    pub destination: Arc<Destination>,
}

/// The served bundles, which are replaced as a whole. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Registry {
    current: Arc<RwLock<Arc<Current>>>,
    trust: Arc<RwLock<Trust>>,
}

#[derive(Debug, Default)]
struct Current {
    bundles: Vec<Arc<Bundle>>,
    destinations: HashMap<Uuid, ServedDestination>,
}

impl Registry {
    pub fn new(bundles: Vec<Arc<Bundle>>) -> Self {
        let registry = Self::default();
        registry.replace(bundles);
        registry
    }

    /// Serves these bundles from now on. No two of them may share a destination id.
    pub fn replace(&self, bundles: Vec<Arc<Bundle>>) {
        let destinations = bundles.iter().flat_map(|bundle| {
            bundle.destinations.iter().map(|destination| {
                let served = ServedDestination { bundle: Arc::clone(bundle), destination: Arc::clone(destination) };
                (destination.id, served)
            })
        });
        let next = Arc::new(Current { destinations: destinations.collect(), bundles });
        // Swapping one pointer cannot leave a poisoned lock with broken data.
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = next;
    }

    /// Sets the signers by which [`Self::objection_to_file`] judges.
    pub fn set_trust(&self, trust: Trust) {
        *self.trust.write().unwrap_or_else(PoisonError::into_inner) = trust;
    }

    /// Says why a person must approve a file that an earlier copy of this bundle has built, if its signatures no longer
    /// count. `built_by` is what the file's job has recorded.
    pub fn objection_to_file(&self, bundle: &Bundle, built_by: &str) -> Option<String> {
        self.trust.read().unwrap_or_else(PoisonError::into_inner).objection(built_by, bundle.signed()?)
    }

    /// The bundles, in the order of their directories.
    pub fn bundles(&self) -> Vec<Arc<Bundle>> {
        self.current().bundles.clone()
    }

    pub fn find(&self, destination: Uuid) -> Option<ServedDestination> {
        self.current().destinations.get(&destination).cloned()
    }

    pub fn destinations(&self) -> Vec<Uuid> {
        self.current().destinations.keys().copied().collect()
    }

    fn current(&self) -> Arc<Current> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }
}
