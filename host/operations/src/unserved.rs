//! Faults that show only when a bundle's plugins run, for bundles that no host has accepted as they are.

use std::path::Path;

use waybill_bundle::BundleFault;
use waybill_plugin::{ExaminedBundle, PluginError, PluginSettings, Plugins};
use waybill_store::DestinationState;

/// A host's cache of compiled plugins is read, but never written. Without the cache only built-in plugins are compiled,
/// because others can take a minute.
pub(crate) async fn add_faults(
    all: &mut [ExaminedBundle],
    known: &[DestinationState],
    partners: &Path,
    compiled: &Path,
) -> Result<(), PluginError> {
    let unserved: Vec<_> =
        all.iter_mut().filter(|bundle| bundle.problems.is_empty() && !is_on_record(bundle, known)).collect();
    if unserved.is_empty() {
        return Ok(());
    }
    let scratch =
        tempfile::tempdir().map_err(|source| PluginError::Cache { directory: std::env::temp_dir(), source })?;
    let own = Plugins::open(&PluginSettings::new(scratch.path().join("compiled")))?;
    let hosts = compiled.is_dir().then(|| Plugins::open(&PluginSettings::new(compiled.to_owned())).ok()).flatten();
    for bundle in unserved {
        let directory = partners.join(&bundle.bundle);
        let is_builtin =
            bundle.manifest.as_ref().is_some_and(|one| one.builder.builtin().and(one.destination.builtin()).is_some());
        bundle.problems.extend(
            match hosts.as_ref().unwrap_or(&own).load_compiled(&directory).await.map_err(|error| error.fault) {
                Err(BundleFault::NotCompiled { .. }) if is_builtin => {
                    own.load_one(&directory).await.err().map(|error| error.fault)
                }
                Ok(_) | Err(BundleFault::NotCompiled { .. }) => None,
                Err(fault) => Some(fault),
            },
        );
    }
    Ok(())
}

fn is_on_record(bundle: &ExaminedBundle, known: &[DestinationState]) -> bool {
    bundle.destinations.iter().all(|destination| {
        let own = bundle
            .manifest
            .as_ref()
            .and_then(|manifest| serde_json::to_value(destination.revision_digests(manifest)).ok());
        known.iter().any(|state| state.id == destination.id && Some(&state.digests) == own.as_ref())
    })
}
