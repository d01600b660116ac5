//! A destination that is refused by itself, while the others of its bundle are served.

use std::fmt;

use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};

use crate::error::BundleFault;

/// A destination with an error. Its id, tenant and name are absent if they cannot be read.
#[derive(Debug, Clone)]
pub struct RefusedDestination {
    pub id: Option<Uuid>,
    pub tenant: Option<Uuid>,
    pub name: Option<String>,
    /// The path in the bundle of the file that has it.
    pub file: String,
    pub fault: BundleFault,
}

impl RefusedDestination {
    /// True if this may be another version of a known destination. The tenant and name are compared too, because the error
    /// may be in the id.
    pub fn may_be(&self, DestinationId(id): DestinationId, TenantId(tenant): TenantId, name: &str) -> bool {
        self.id == Some(id) || (self.tenant == Some(tenant) && self.name.as_deref() == Some(name))
    }
}

impl fmt::Display for RefusedDestination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = self.fault.to_string();
        let place = if fault.starts_with(&self.file) { String::new() } else { format!(" in {}", self.file) };
        match &self.name {
            Some(name) => write!(f, "the destination {name:?}{place} is refused: {fault}"),
            None => write!(f, "a destination{place} is refused: {fault}"),
        }
    }
}
