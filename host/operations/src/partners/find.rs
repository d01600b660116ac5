//! Finds a destination among the bundles.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use serde_json::json;
use uuid::Uuid;
use waybill_bundle::signatures::SignaturePolicy;
use waybill_bundle::{BundleFault, Manifest};
use waybill_plugin::{Destination, ExaminedBundle, ServedDestination};
use waybill_store::Pool;

use crate::actions::message::Message;
use crate::bundles::unserved::Loader;
use crate::bundles::{Bundles, DestinationStatus};
use crate::error::OperationError;

/// Finds the one destination with this name or id. If `tenants` is given, only their destinations count.
pub async fn find<'b>(
    pool: &Pool,
    bundles: &'b Bundles,
    tenants: Option<&[Uuid]>,
    asked: &str,
) -> Result<(&'b Manifest, &'b Destination), OperationError> {
    let (mut served, mut refusal, mut ids) = (None, None, BTreeSet::new());
    for bundle in &bundles.all {
        for (status, destination) in bundles.statuses(pool, bundle).await? {
            let is_named = status.name == asked || crate::text::ids::begins(status.destination, asked);
            if !is_named || tenants.is_some_and(|tenants| !tenants.contains(&status.tenant)) {
                continue;
            }
            ids.insert(status.destination);
            // If two bundles have the same destination, one of them is refused.
            served = served.or(bundle.manifest.as_ref().zip(destination).filter(|_| !status.is_refused()));
            refusal.get_or_insert_with(|| refused(bundle, &status));
        }
    }
    match refusal {
        Some(refusal) if ids.len() == 1 => served.ok_or(refusal),
        // The tenant of a bundle that cannot be read is unknown.
        Some(_) | None => {
            Err(not_found(bundles, asked, &ids, if tenants.is_none() { unread(&bundles.all) } else { Vec::new() }))
        }
    }
}

/// Loads the bundle in this directory, so that its plugins can run for the destination.
pub async fn load(
    directory: &Path,
    manifest: &Manifest,
    destination: Uuid,
    compiled: &Path,
    signatures: Option<&SignaturePolicy>,
) -> Result<ServedDestination, OperationError> {
    let bundle = Loader::open(compiled, signatures)?.load(directory, manifest).await.map_err(|fault| {
        if matches!(fault, BundleFault::NotCompiled { .. }) {
            let text =
                "no host on this machine has compiled the bundle's plugins yet; try again once one serves the bundle";
            OperationError::try_again("NotCompiled", Message::new(text))
        } else {
            OperationError::conflict("Refused", Message::new(format!("hosts refuse the bundle: {fault}")))
        }
    })?;
    let changed = || OperationError::try_again("Changed", Message::new("the bundle has just changed; try again"));
    let destination = Arc::clone(bundle.destination(destination).ok_or_else(changed)?);
    Ok(ServedDestination { bundle: Arc::new(bundle), destination })
}

fn not_found(bundles: &Bundles, asked: &str, ids: &BTreeSet<Uuid>, unread: Vec<String>) -> OperationError {
    let (partners, ids) = (bundles.directory.display(), ids.iter().map(Uuid::to_string).collect::<Vec<_>>());
    let text = if ids.is_empty() {
        let text =
            format!("the bundles in {partners} have no destination {asked:?}; `waybill partner list` shows their ids");
        unread
            .iter()
            .fold(text, |text, problem| format!("{text}\nThis bundle cannot be read and may have it: {problem}"))
    } else {
        format!("several destinations in {partners} are named {asked:?}; specify one by its id: {}", ids.join(", "))
    };
    OperationError::not_found("NotFound", Message::new(text))
        .with("destination", asked)
        .with("of_that_name", ids)
        .with("unread", unread)
}

/// Nothing runs with a refused bundle, because the result would be mistaken for that of the active version.
fn refused(bundle: &ExaminedBundle, status: &DestinationStatus) -> OperationError {
    let part = if bundle.problems.is_empty() && !bundle.refused.is_empty() { "a part of " } else { "" };
    let (id, why) = (status.destination, status.why.as_deref().unwrap_or_default());
    let text = format!(
        "hosts refuse {part}the bundle {}, so {} cannot be used for this request: {why}\nNothing was done. Fix the bundle (`waybill plugin inspect` shows all its problems), then repeat the request.",
        bundle.bundle, status.name
    );
    OperationError::conflict("Refused", Message::new(text))
        .with("destination", json!(id))
        .with("bundle", bundle.bundle.as_str())
        .with("why", why)
        .with("in_database", status.in_database)
        .with("recorded", false)
}

/// The bundles whose `destinations.toml` could not be read. The missing destination may be in one of them.
fn unread(bundles: &[ExaminedBundle]) -> Vec<String> {
    let unread = bundles.iter().filter(|bundle| bundle.destinations.is_empty());
    unread
        .flat_map(|bundle| bundle.problems.iter().map(move |problem| format!("{}: {problem}", bundle.bundle)))
        .chain(bundles.iter().flat_map(|bundle| bundle.refused.iter().map(|one| format!("{}: {one}", bundle.bundle))))
        .collect()
}
