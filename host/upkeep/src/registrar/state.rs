//! What the registrar knows of the bundles between two looks.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::task::JoinHandle;
use waybill_plugin::{Bundle, BundleError, BundleFault, Contents, Scanner, check_conflicts};
use waybill_rules::job::facts::Sha256;

#[derive(Default)]
pub(super) struct State {
    pub scanner: Scanner,
    pub comparison: super::comparison::Comparison,
    /// What the look before found; `None` before the first.
    pub before: Option<Contents>,
    /// The start's last look stands for that of the first run, which follows at once: two so close prove nothing.
    pub has_just_looked: bool,
    pub known: BTreeMap<PathBuf, Known>,
    /// What a starting host read between its two looks. It counts only if the second finds the same contents.
    pub read_ahead: BTreeMap<PathBuf, Bundle>,
    /// What must be compiled before it can be taken in.
    pub uncompiled: BTreeMap<PathBuf, Sha256>,
    /// Bundles that give way to a namesake, and its name.
    pub outranked: BTreeMap<String, String>,
    pub compiling: Option<Compiling>,
    /// A compile that nobody waits for any more. It cannot be ended, and the next begins after it.
    pub abandoned: Option<JoinHandle<Result<Bundle, BundleError>>>,
}

impl State {
    pub fn is_to_be_compiled(&self, directory: &Path, contents: Sha256) -> bool {
        self.uncompiled.get(directory) == Some(&contents)
            || self
                .compiling
                .as_ref()
                .is_some_and(|compiling| compiling.directory == directory && compiling.contents == contents)
    }
}

/// A bundle's directory, as it was taken in last.
pub(super) struct Known {
    pub refusal: Option<String>,
    pub contents: Sha256,
    /// The version that is served: the newest that was not refused.
    pub served: Option<Arc<Bundle>>,
    /// Refused for what another one holds, and ready for when that is given up.
    pub waits: Option<Waiting>,
}

pub(super) struct Waiting {
    pub bundle: Arc<Bundle>,
    /// What was told of it last.
    pub why: String,
}

pub(super) struct Compiling {
    pub directory: PathBuf,
    pub contents: Sha256,
    pub task: JoinHandle<Result<Bundle, BundleError>>,
}

/// A bundle that is whole, and is to be served.
pub(super) struct Candidate {
    pub directory: PathBuf,
    pub contents: Sha256,
    pub bundle: Arc<Bundle>,
}

/// The first bundle that has what another one has: one that is served and not replaced by these, or an earlier one of them.
pub(super) fn conflict(state: &State, candidates: &[Candidate]) -> Option<(usize, BundleFault)> {
    let replaced = |directory: &Path| candidates.iter().any(|candidate| candidate.directory == directory);
    let served = state.known.iter().filter(|(directory, _)| !replaced(directory));
    let served: Vec<&Arc<Bundle>> = served.filter_map(|(_, known)| known.served.as_ref()).collect();
    let mut all = served.iter().copied().chain(candidates.iter().map(|candidate| &candidate.bundle));
    // Most often there is none, which one pass shows.
    let (mut partners, mut destinations) = (HashSet::new(), HashSet::new());
    let distinct = |bundle: &Arc<Bundle>| {
        partners.insert(bundle.partner.clone()) && bundle.destinations.iter().all(|one| destinations.insert(one.id))
    };
    if state.outranked.is_empty() && all.all(distinct) {
        return None;
    }
    candidates.iter().enumerate().find_map(|(index, candidate)| {
        // One that is served keeps its place when it is updated, whatever copy lies beside it.
        let is_new = state.known.get(&candidate.directory).is_none_or(|known| known.served.is_none());
        if let Some(holder) = state.outranked.get(&candidate.bundle.directory).filter(|_| is_new) {
            return Some((
                index,
                BundleFault::PartnerTaken { partner: candidate.bundle.partner.clone(), holder: holder.clone() },
            ));
        }
        let earlier = candidates.iter().take(index).map(|candidate| &candidate.bundle);
        let others = served.iter().copied().chain(earlier).map(|other| other.holder());
        let own = candidate.bundle.holder();
        check_conflicts(own.partner, own.destinations, others).err().map(|fault| (index, fault))
    })
}
