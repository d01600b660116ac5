//! Refuses individual destinations of a bundle, so that the others can still be served.

use uuid::Uuid;
use waybill_bundle::{BundleFault, RefusedDestination};

use super::examine::ExaminedBundle;
use crate::bundle::Bundle;
use crate::destination::Destination;

impl Destination {
    pub(super) fn refused(&self, fault: BundleFault) -> RefusedDestination {
        let (name, file) = (Some(self.name.clone()), self.version().file.clone());
        RefusedDestination { id: Some(self.id), tenant: Some(self.tenant), name, file, fault }
    }
}

impl ExaminedBundle {
    /// Also refuses the destinations whose settings the plugins refused when the bundle was loaded.
    pub fn take_refusals(&mut self, loaded: &Bundle) {
        for refused in &loaded.refused {
            let is_it = |one: &Destination| refused.id == Some(one.id) && loaded.destination(one.id).is_none();
            if let Some(index) = self.destinations.iter().position(is_it) {
                self.destinations.remove(index);
                self.refused.push(refused.clone());
            }
        }
    }
}

impl Bundle {
    /// Refuses one destination, and leaves the others.
    pub fn refuse(&mut self, id: Uuid, fault: BundleFault) {
        let Some(index) = self.destinations.iter().position(|one| one.id == id) else { return };
        self.refused.push(self.destinations.remove(index).refused(fault));
    }

    /// If refusals have left it no destination, the bundle as a whole is refused with the first of them.
    pub fn whole_fault(&self) -> Option<BundleFault> {
        self.refused.first().filter(|_| self.destinations.is_empty()).map(|first| first.fault.clone())
    }
}
