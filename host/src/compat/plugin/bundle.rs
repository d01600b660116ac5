//! The released shape of a loaded bundle.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_bundle::{BundleError, BundleIdentity, DestinationEntry};
use waybill_plugin::{BuiltFile, CallError, Meter, OpenQuery, PluginReport, RedactionSet};
use waybill_remote::{Access, Endpoint, Reader, Writer};
use waybill_rules::job::facts::{FileFacts, Listing};
use waybill_rules::job::model::ClaimedJob;
use waybill_spool::Draft;

use super::destination::Destination;
use super::manifest::Manifest;

pub struct Bundle {
    pub directory: String,
    pub partner: String,
    pub manifest: Manifest,
    pub destinations: Vec<Arc<Destination>>,
    loaded: waybill_plugin::Bundle,
}

#[derive(Debug, Clone)]
pub struct Address {
    pub id: Uuid,
    pub name: String,
    pub endpoint: Endpoint,
    pub access: Access,
}

impl Bundle {
    pub fn destination(&self, id: Uuid) -> Option<&Arc<Destination>> {
        self.destinations.iter().find(|destination| destination.id == id)
    }

    pub async fn build(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        output: Draft,
        stop: &CancellationToken,
    ) -> Result<BuiltFile, CallError> {
        self.current().build(&destination.current(), job, output, stop).await
    }

    pub async fn final_name(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        stop: &CancellationToken,
    ) -> Result<String, CallError> {
        self.current().final_name(&destination.current(), job, stop).await
    }

    pub async fn baseline(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        name: &str,
        reader: Reader,
        handed: &Arc<RedactionSet>,
        stop: &CancellationToken,
    ) -> Result<Listing, CallError> {
        self.current().baseline(&destination.current(), job, name, reader, handed, stop).await
    }

    #[expect(clippy::too_many_arguments, reason = "its signature is released")]
    pub async fn deliver(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        expected: &FileFacts,
        before: &Listing,
        reader: Reader,
        writer: Writer,
        handed: &Arc<RedactionSet>,
    ) -> Result<PluginReport, CallError> {
        self.current().deliver(&destination.current(), job, expected, before, reader, writer, handed).await
    }

    pub async fn observe(
        &self,
        destination: &Destination,
        job: &ClaimedJob,
        expected: &FileFacts,
        before: Option<&Listing>,
        reader: Reader,
    ) -> Result<PluginReport, CallError> {
        self.current().observe(&destination.current(), job, expected, before, reader).await
    }

    pub fn holder(&self) -> BundleIdentity<'_> {
        self.loaded.holder()
    }

    pub fn rehearsed_at(
        &self,
        endpoint: Endpoint,
        settings: &BTreeMap<String, String>,
        source: Arc<dyn OpenQuery>,
        meter: Meter,
    ) -> Destination {
        Destination::of(self.current().rehearsed_at(endpoint, settings, source, meter))
    }

    pub fn addresses_in(&self, file: &Path) -> Result<Vec<Address>, BundleError> {
        let address = |DestinationEntry { id, name, account, .. }| {
            let (endpoint, access) = account.to_endpoint();
            Address { id, name, endpoint, access }
        };
        Ok(self.current().entries_in(file)?.into_iter().map(address).collect())
    }

    pub(crate) fn of(loaded: waybill_plugin::Bundle) -> Self {
        let waybill_plugin::Bundle { directory, partner, manifest, destinations, .. } = loaded.clone();
        let destinations =
            destinations.into_iter().map(|one| Arc::new(Destination::of(Arc::unwrap_or_clone(one)))).collect();
        Self { directory, partner, manifest: Manifest::of(manifest), destinations, loaded }
    }

    /// The bundle with whatever a caller has assigned to the released fields.
    pub(crate) fn current(&self) -> Arc<waybill_plugin::Bundle> {
        let mut current = self.loaded.clone();
        current.directory.clone_from(&self.directory);
        current.partner.clone_from(&self.partner);
        current.manifest = self.manifest.current();
        current.destinations = self.destinations.iter().map(|one| Arc::new(one.current())).collect();
        Arc::new(current)
    }
}

impl std::fmt::Debug for Bundle {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.current().fmt(formatter)
    }
}

impl Deref for Bundle {
    type Target = waybill_plugin::Bundle;
    fn deref(&self) -> &Self::Target {
        &self.loaded
    }
}
