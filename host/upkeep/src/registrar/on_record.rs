//! Predicts which destinations the database will refuse, because another destination already has their id or name.
//!
//! The database makes the final decision, but it reports only one conflict for each transaction. Nor does it say which
//! of two destinations that are written together had their name first.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;

use uuid::Uuid;
use waybill_bundle::BundleFault;
use waybill_plugin::Bundle;
use waybill_store::{DestinationState, JoinOutcome};

use super::joining::refusal;

/// Returns the index of the bundle, the id and the error of each destination that is certain to be refused if these
/// bundles are written together.
pub fn predict_conflicts(bundles: &[Arc<Bundle>], known: &[DestinationState]) -> Vec<(usize, Uuid, BundleFault)> {
    let all = bundles.iter().flat_map(|bundle| &bundle.destinations);
    let new_names: HashMap<_, _> = all.map(|one| (one.id, &one.name)).collect();
    let by_id: HashMap<_, _> = known.iter().map(|one| (one.id, one)).collect();
    let keeps_name = |one: &&DestinationState| new_names.get(&one.id).map_or(one.enabled, |name| **name == one.name);
    let holders: HashMap<_, _> = known.iter().filter(keeps_name).map(|one| ((one.tenant, &one.name), one.id)).collect();
    let mut conflicts = Vec::new();
    for (index, bundle) in bundles.iter().enumerate() {
        for one in &bundle.destinations {
            let outcome = match (by_id.get(&one.id), holders.get(&(one.tenant, &one.name))) {
                (Some(row), _) if row.tenant != one.tenant || row.partner != bundle.partner => JoinOutcome::Foreign,
                // An older revision does not write its name.
                (Some(row), _) if bundle.manifest.compare_revision(row.revision) == Some(Ordering::Less) => continue,
                (_, Some(&by)) if by != one.id => JoinOutcome::NameTaken { by },
                _ => continue,
            };
            conflicts.extend(refusal(bundle, one.id, &outcome).map(|fault| (index, one.id, fault)));
        }
    }
    conflicts
}
