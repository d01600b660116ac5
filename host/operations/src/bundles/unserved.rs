//! Loads bundles outside a host's registry, and finds the errors that show only when their plugins run.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use uuid::Uuid;
use waybill_bundle::signatures::SignaturePolicy;
use waybill_bundle::{BundleFault, DatabaseFacts, Manifest};
use waybill_plugin::{Bundle, Destination, ExaminedBundle, PluginError, PluginSettings, Plugins};
use waybill_store::DestinationState;

use crate::actions::message::Message;
use crate::error::OperationError;

/// A host's cache of compiled plugins is read, but never written. Without the cache only built-in plugins are compiled,
/// because others can take a minute.
pub(crate) struct Loader {
    hosts: Option<Plugins>,
    own: Plugins,
    _scratch: tempfile::TempDir,
}

impl Loader {
    pub fn open(compiled: &Path, signatures: Option<&SignaturePolicy>) -> Result<Self, PluginError> {
        let scratch =
            tempfile::tempdir().map_err(|source| PluginError::Cache { directory: std::env::temp_dir(), source })?;
        let own = Plugins::open(&PluginSettings::new(scratch.path().join("compiled")))?;
        let hosts = compiled.is_dir().then(|| Plugins::open(&PluginSettings::new(compiled.to_owned())).ok()).flatten();
        let requiring = |plugins: Plugins| plugins.requiring(signatures.cloned());
        Ok(Self { hosts: hosts.map(requiring), own: requiring(own), _scratch: scratch })
    }

    pub async fn load(&self, directory: &Path, manifest: &Manifest) -> Result<Bundle, BundleFault> {
        let is_builtin = manifest.builder.builtin().and(manifest.destination.builtin()).is_some()
            && manifest.member_builders().iter().all(|one| one.builtin().is_some());
        match self.hosts.as_ref().unwrap_or(&self.own).load_compiled(directory).await.map_err(|error| error.fault) {
            Err(BundleFault::NotCompiled { .. }) if is_builtin => {
                self.own.load_one(directory).await.map_err(|error| error.fault)
            }
            loaded => loaded,
        }
    }
}

/// Makes an examined destination able to open sessions. If its requests are signed, that needs the plugins of the bundle in
/// this directory, which are compiled if no host has done so.
pub async fn connectable(
    destination: &Destination,
    manifest: &Manifest,
    directory: &Path,
    compiled: &Path,
    signatures: Option<&SignaturePolicy>,
) -> Result<Destination, OperationError> {
    if !manifest.signs_requests() {
        return Ok(destination.clone());
    }
    let loader = Loader::open(compiled, signatures)?;
    let loaded = match Box::pin(loader.load(directory, manifest)).await {
        Err(BundleFault::NotCompiled { .. }) => loader.own.load_one(directory).await.map_err(|error| error.fault),
        loaded => loaded,
    };
    let refused =
        |fault| OperationError::conflict("Refused", Message::new(format!("hosts refuse the bundle: {fault}")));
    Ok(loaded.map_err(refused)?.with_diagnosed_signing(destination.clone()))
}

/// Adds those errors to the bundles that no host has accepted in their present form.
pub(crate) async fn add_plugin_errors(
    all: &mut [ExaminedBundle],
    known: &[DestinationState],
    database: &Arc<DatabaseFacts>,
    partners: &Path,
    compiled: &Path,
) -> Result<(), PluginError> {
    let known: HashMap<_, _> = known.iter().map(|state| (state.id, state)).collect();
    let unserved: Vec<_> =
        all.iter_mut().filter(|bundle| bundle.problems.is_empty() && !is_on_record(bundle, &known)).collect();
    if unserved.is_empty() {
        return Ok(());
    }
    let mut loader = Loader::open(compiled, None)?;
    for plugins in loader.hosts.iter_mut().chain([&mut loader.own]) {
        *plugins = plugins.for_database(Arc::clone(database));
    }
    for bundle in unserved {
        let Some(manifest) = &bundle.manifest else { continue };
        match loader.load(&partners.join(&bundle.bundle), manifest).await {
            Ok(loaded) => bundle.take_refusals(&loaded),
            Err(BundleFault::NotCompiled { .. }) => {}
            Err(fault) => bundle.problems.push(fault),
        }
    }
    Ok(())
}

fn is_on_record(bundle: &ExaminedBundle, known: &HashMap<Uuid, &DestinationState>) -> bool {
    bundle.destinations.iter().all(|destination| {
        let own = bundle
            .manifest
            .as_ref()
            .and_then(|manifest| serde_json::to_value(destination.revision_digests(manifest)).ok());
        known.get(&destination.id).is_some_and(|state| Some(&state.digests) == own.as_ref())
    })
}
