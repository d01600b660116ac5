//! Links into the console, for messages and webhooks.

use std::sync::{Arc, OnceLock};

use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};

/// The address at which people reach the console. A host knows it from `[http] public_url`, or once it listens.
#[derive(Debug, Clone, Default)]
pub struct ConsoleAddress(Arc<OnceLock<String>>);

impl ConsoleAddress {
    /// Sets the address, unless it is known already.
    pub fn offer(&self, url: Option<&str>) {
        if let Some(url) = url {
            self.0.get_or_init(|| url.trim_end_matches('/').to_owned());
        }
    }

    pub(crate) fn page(&self, path: &str) -> Option<String> {
        Some(format!("{}{path}", self.0.get()?))
    }

    /// The page of a job, or else that of its destination, or else that of the installation.
    pub(crate) fn about(
        &self,
        TenantId(tenant): TenantId,
        DestinationId(destination): DestinationId,
        job: Option<Uuid>,
    ) -> Option<String> {
        self.page(&match job {
            Some(job) => format!("/jobs/{job}"),
            None if destination.is_nil() => "/system".to_owned(),
            None => format!("/partners/{destination}?tenant={tenant}"),
        })
    }
}
