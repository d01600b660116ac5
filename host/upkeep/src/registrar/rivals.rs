//! Chooses between bundles that have the same partner name.
//!
//! The one that is most similar to the bundle registered in the database is served, whichever is read first.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use waybill_plugin::ExaminedBundle;
use waybill_store::{DestinationState, differing_digests};

/// How far a bundle is from the one in the database. The variants are ordered from nearest to farthest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Distance {
    Same,
    OtherSettings,
    Newer,
    Unknown,
}

pub fn distance(bundle: &ExaminedBundle, known: &[DestinationState]) -> Distance {
    let known: BTreeMap<_, _> = known.iter().map(|state| (state.id, state)).collect();
    let distances = bundle.destinations.iter().filter_map(|destination| {
        let manifest = bundle.manifest.as_ref().filter(|_| bundle.problems.is_empty())?;
        let state = known.get(&destination.id)?;
        let digests = serde_json::to_value(destination.revision_digests(manifest)).ok()?;
        // Without revision numbers, the directory that is named after the partner is assumed to be the original, and
        // any other a copy.
        let is_newer =
            manifest.compare_revision(state.revision).map_or(bundle.bundle == manifest.partner, Ordering::is_gt);
        Some(if digests == state.digests {
            Distance::Same
        } else if differing_digests(&digests, &state.digests).is_empty() {
            Distance::OtherSettings
        } else if is_newer {
            Distance::Newer
        } else {
            Distance::Unknown
        })
    });
    distances.max().unwrap_or(Distance::Unknown)
}

/// Maps each bundle to a nearer one with the same partner name, if there is one. Both are given by their directory's
/// name.
pub(super) fn outranked(namesakes: &[Vec<ExaminedBundle>], known: &[DestinationState]) -> BTreeMap<String, String> {
    let mut outranked = BTreeMap::new();
    for group in namesakes {
        let Some(nearest) = group.iter().min_by_key(|bundle| distance(bundle, known)) else { continue };
        let farther = group.iter().filter(|bundle| distance(bundle, known) > distance(nearest, known));
        outranked.extend(farther.map(|bundle| (bundle.bundle.clone(), nearest.bundle.clone())));
    }
    outranked
}
