//! What the registrar remembers between scans.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::task::JoinHandle;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_bundle::{BundleError, BundleFault, DatabaseFacts, Protection, UncheckedBundle, check_conflicts};
use waybill_plugin::{Bundle, BundleDigests, Destination, Scanner};
use waybill_rules::job::facts::Sha256;
use waybill_store::hosts::{Refusals, RefusedProtection};

use super::joining::with_only;

#[derive(Default)]
pub(super) struct State {
    pub scanner: Scanner,
    /// The database's environment and related facts when bundles were last loaded.
    pub database: Arc<DatabaseFacts>,
    pub comparison: super::comparison::Comparison,
    pub signing: super::signing::Signing,
    /// Why each copy is out of service although it was accepted, and when that is to be reported, unless it has been.
    pub stopped: BTreeMap<String, Option<Instant>>,
    /// The name of each refused bundle and the reason, until they are in the audit log.
    pub unaudited: Vec<(String, String)>,
    /// What the previous scan found, if there was one.
    pub last_scan: Option<BundleDigests>,
    /// The host has just scanned at its start. The first run skips its own scan, since two so close together prove
    /// nothing.
    pub has_just_scanned: bool,
    pub known: BTreeMap<PathBuf, BundleState>,
    /// The bundles that a starting host loaded between its two scans. Each counts only if the second scan finds it
    /// unchanged.
    pub read_ahead: BTreeMap<PathBuf, Bundle>,
    /// The bundles that must be compiled before they can be served.
    pub uncompiled: BTreeMap<PathBuf, Sha256>,
    /// Maps each bundle that loses to another one with the same partner name to that other bundle.
    pub outranked: BTreeMap<String, String>,
    pub compiling: Option<Compilation>,
    /// A compilation whose result is no longer needed. It cannot be aborted, so the next one waits for it.
    pub abandoned: Option<JoinHandle<Result<Bundle, BundleError>>>,
}

impl State {
    /// The bundles, with only the destinations that may be served.
    pub fn in_service(&self) -> Vec<Arc<Bundle>> {
        let accepted = self.known.values().flat_map(BundleState::unsuspended);
        accepted.filter(|bundle| self.signing.objection(bundle).is_none()).collect()
    }

    /// The accepted copies that may no longer be served, each with a sentence that says why.
    pub fn objections(&self) -> impl Iterator<Item = (&Arc<Bundle>, String)> {
        self.known.values().flat_map(BundleState::accepted).filter_map(|bundle| {
            let why = self.signing.objection(bundle)?;
            Some((
                bundle,
                format!(
                    "a host no longer serves bundle {}, and leaves its jobs to any host with a valid copy: {why}",
                    bundle.directory
                ),
            ))
        })
    }

    /// The last good version of a suspended destination.
    pub fn suspended(&self, id: Uuid) -> Option<&Arc<Destination>> {
        let known = self.known.values().find(|known| known.suspended.contains(&id))?;
        known.accepted().find_map(|bundle| bundle.destination(id))
    }

    /// True if the database has this destination, and no bundle here has a good version of it.
    pub fn lacks(&self, id: Uuid) -> bool {
        self.database.names.contains_key(&id)
            && self.known.values().flat_map(BundleState::accepted).all(|bundle| bundle.destination(id).is_none())
    }

    /// Returns the protection (encryption, signing or approval) that the refused bundle asks for, for each of these
    /// destinations that has any.
    pub fn asked_by(&self, refused: &UncheckedBundle, destinations: &[Uuid]) -> RefusedProtection {
        let asked = |id: &Uuid| (*id, refused.asks_beyond(*id, self.database.environment, &Protection::default()));
        destinations.iter().map(asked).filter(|(_, kinds)| !kinds.is_empty()).collect()
    }

    pub fn is_to_be_compiled(&self, directory: &Path, contents: Sha256) -> bool {
        self.uncompiled.get(directory) == Some(&contents)
            || self
                .compiling
                .as_ref()
                .is_some_and(|compiling| compiling.directory == directory && compiling.contents == contents)
    }
}

/// The state of a bundle's directory when it was last accepted or refused.
pub(super) struct BundleState {
    /// Why the bundle is refused, or single destinations of it.
    pub refusals: Refusals,
    pub contents: Sha256,
    /// The version that is served, which is the newest one that was not refused.
    pub served: Option<Arc<Bundle>>,
    /// Earlier versions, each with only those destinations that have been refused since.
    pub kept: Vec<Arc<Bundle>>,
    /// A version that is refused, wholly or in part, because another has a name or id. It is tried again at each scan.
    pub blocked: Option<Arc<Bundle>>,
    /// The destinations whose last good version is not served, because a refused change asks for more protection.
    pub suspended: HashSet<Uuid>,
    pub asked: RefusedProtection,
    /// The signed copy that the directory's files come from. An outdated one asks for no protection.
    pub origin: Option<super::signing::Origin>,
}

impl BundleState {
    /// The last good version of each destination.
    pub fn accepted(&self) -> impl Iterator<Item = &Arc<Bundle>> {
        self.served.iter().chain(&self.kept)
    }

    fn unsuspended(&self) -> impl Iterator<Item = Arc<Bundle>> {
        self.accepted().filter_map(|bundle| {
            if self.suspended.is_empty() {
                return Some(Arc::clone(bundle));
            }
            with_only(bundle, |one| !self.suspended.contains(&one.id))
        })
    }
}

/// Returns the destinations of these earlier versions that lack a protection which the refused bundle asks for. The
/// text is appended to the reason for the refusal, and is empty if there are none.
pub(super) fn unprotected(refused: &UncheckedBundle, earlier: &[Arc<Bundle>]) -> (HashSet<Uuid>, String) {
    let (mut destinations, mut asked) = (HashSet::new(), BTreeSet::new());
    for bundle in earlier {
        for one in &bundle.destinations {
            let missing = refused.asks_beyond(one.id, one.version().environment, &one.protection(&bundle.manifest));
            destinations.extend((!missing.is_empty()).then_some(one.id));
            asked.extend(missing);
        }
    }
    let asked = asked.into_iter().reduce(|all, next| format!("{all} and {next}"));
    (destinations, asked.map_or_default(|asked| format!("; jobs wait, because the change asks for {asked}")))
}

pub(super) struct Compilation {
    pub directory: PathBuf,
    pub contents: Sha256,
    pub task: JoinHandle<Result<Bundle, BundleError>>,
}

/// A bundle that was loaded, and is served unless it conflicts with another one or with the database.
pub(super) struct Candidate {
    pub directory: PathBuf,
    pub contents: Sha256,
    pub loaded: Arc<Bundle>,
    /// The bundle without the destinations that have been refused so far.
    pub bundle: Arc<Bundle>,
}

impl Candidate {
    pub fn new(directory: PathBuf, contents: Sha256, loaded: Arc<Bundle>) -> Self {
        Self { directory, contents, bundle: Arc::clone(&loaded), loaded }
    }
}

/// Finds the first candidate whose partner name or destination is taken, either by an earlier candidate or by a served
/// bundle that no candidate replaces.
pub(super) fn conflict(state: &State, candidates: &[Candidate]) -> Option<(usize, BundleFault)> {
    let replaced = |directory: &Path| candidates.iter().any(|candidate| candidate.directory == directory);
    let served = state.known.iter().filter(|(directory, _)| !replaced(directory));
    let served: Vec<&Arc<Bundle>> = served.filter_map(|(_, known)| known.served.as_ref()).collect();
    let mut all = served.iter().copied().chain(candidates.iter().map(|candidate| &candidate.bundle));
    // Usually there is no conflict, and a single pass shows that.
    let (mut partners, mut destinations) = (HashSet::new(), HashSet::new());
    let distinct = |bundle: &Arc<Bundle>| {
        partners.insert(bundle.partner.clone()) && bundle.destinations.iter().all(|one| destinations.insert(one.id))
    };
    if state.outranked.is_empty() && all.all(distinct) {
        return None;
    }
    candidates.iter().enumerate().find_map(|(index, candidate)| {
        // A served bundle stays served when it is updated, even if a copy of it would rank higher.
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
