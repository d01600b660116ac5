//! The status of bundles and destinations, as a host's operator sees it.
//!
//! Three things can differ: what is in the partners directory, what the database has, and what a host serves. This
//! module reads the first two, and infers the third. A valid bundle is served as it is in the directory, even if it is
//! older than the database's. If a bundle is refused, running hosts continue with the previous version unless the
//! change asks for more protection, and a host that starts does not serve it at all.

pub mod query_checker;
pub(crate) mod unserved;

use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};
use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_bundle::signatures::{SignaturePolicy, SignedCopy};
use waybill_bundle::{BundleFault, Limits, Manifest};
use waybill_plugin::{Destination, ExaminedBundle, examine_preferring};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_store::obstacles::{self, Obstacles};
use waybill_store::{self as store, DestinationState, JoinOutcome, Pool};
use waybill_upkeep as upkeep;

pub use crate::bundles::unserved::connectable;
use crate::destinations::refused_changes::RefusedChanges;
use crate::destinations::{DISABLED, RETIRED, disabled_by, is_retired, resumed_by, status, status_word};
use crate::error::OperationError;
use crate::server_check::{CheckSummary, summarize};

/// The bundles of a partners directory, and the destinations in the database.
pub struct Bundles {
    pub directory: std::path::PathBuf,
    pub all: Vec<ExaminedBundle>,
    /// What the database has of the destinations in these bundles.
    states: HashMap<Uuid, DestinationState>,
    /// Destinations that the database has, but no readable `destinations.toml` here.
    missing: Vec<DestinationState>,
    refused: RefusedChanges,
    /// Where hosts keep compiled plugins.
    compiled: std::path::PathBuf,
    signatures: Option<SignaturePolicy>,
}

/// Gives an error to each signed bundle that is older than one which a host has accepted.
async fn add_outdated(pool: &Pool, all: &mut [ExaminedBundle], partners: &Path) -> Result<(), OperationError> {
    let newest = store::signed_bundles::newest(pool, None).await?.into_iter();
    let newest: HashMap<_, _> = newest.map(|one| (one.partner, SignedCopy { at: one.at.0, list: one.list })).collect();
    for bundle in all.iter_mut().filter(|bundle| bundle.problems.is_empty()) {
        let known = bundle.manifest.as_ref().and_then(|manifest| newest.get(&manifest.partner));
        let why = known.and_then(|known| SignedCopy::claimed_by(&partners.join(&bundle.bundle))?.outdated_by(known));
        bundle.problems.extend(why.map(|what| waybill_bundle::BundleFault::OnRecord { what }));
    }
    Ok(())
}

impl Bundles {
    /// Reads the partners directory, on a thread that may block.
    pub async fn read(
        pool: &Pool,
        partners: &Path,
        most: Limits,
        compiled: &Path,
        signatures: Option<SignaturePolicy>,
    ) -> Result<Self, OperationError> {
        let (directory, partners) = (partners.to_owned(), partners.to_owned());
        let in_database = store::all_destinations(pool).await?;
        let known = in_database.clone();
        let rank = move |bundle: &ExaminedBundle| upkeep::distance(bundle, &known);
        let database = upkeep::database_facts(pool).await?;
        let (facts, policy) = (std::sync::Arc::clone(&database), signatures.clone());
        let mut all = tokio::task::spawn_blocking(move || {
            examine_preferring(&partners, &most, Some(&facts), policy.as_ref(), rank)
        })
        .await??;
        if signatures.is_some() {
            add_outdated(pool, &mut all, &directory).await?;
        }
        crate::bundles::unserved::add_plugin_errors(&mut all, &in_database, &database, &directory, compiled).await?;
        let here: HashSet<Uuid> =
            all.iter().flat_map(|bundle| &bundle.destinations).map(|destination| destination.id).collect();
        let (states, missing): (Vec<_>, _) = in_database.into_iter().partition(|state| here.contains(&state.id));
        let states = states.into_iter().map(|state| (state.id, state)).collect();
        let refused = RefusedChanges::read(pool).await?;
        Ok(Self { directory, all, states, missing, refused, compiled: compiled.to_owned(), signatures })
    }

    /// The destinations in the database whose entries in this bundle cannot be read. They are found by
    /// the partner's name, or by the directory's name if `partner.toml` cannot be read either.
    pub fn unread_of(&self, bundle: &ExaminedBundle) -> impl Iterator<Item = &DestinationState> {
        let partner = bundle.manifest.as_ref().map_or(bundle.bundle.as_str(), |manifest| manifest.partner.as_str());
        self.missing.iter().filter(move |state| state.partner == partner && fault_of(bundle, state).is_some())
    }

    /// The directory of the bundle from which this destination was read.
    pub fn directory_of(&self, destination: &Destination) -> std::path::PathBuf {
        let has_it = |bundle: &&ExaminedBundle| bundle.destinations.iter().any(|one| std::ptr::eq(one, destination));
        self.directory.join(self.all.iter().find(has_it).map_or("", |bundle| bundle.bundle.as_str()))
    }

    /// One of these bundles' destinations, made able to open sessions.
    pub async fn connectable(
        &self,
        destination: &Destination,
        manifest: &Manifest,
    ) -> Result<Destination, OperationError> {
        Box::pin(connectable(
            destination,
            manifest,
            &self.directory_of(destination),
            &self.compiled,
            self.signatures.as_ref(),
        ))
        .await
    }

    /// The destinations in the database that no bundle here has.
    pub fn without_bundle(&self) -> impl Iterator<Item = &DestinationState> {
        let unread: HashSet<Uuid> =
            self.all.iter().flat_map(|bundle| self.unread_of(bundle)).map(|state| state.id).collect();
        self.missing.iter().filter(move |state| !unread.contains(&state.id))
    }

    /// The status of each destination of a bundle. The [`Destination`] is absent if `destinations.toml` cannot be read.
    pub async fn statuses<'a>(
        &self,
        pool: &Pool,
        bundle: &'a ExaminedBundle,
    ) -> Result<Vec<(DestinationStatus, Option<&'a Destination>)>, OperationError> {
        let known: Vec<_> =
            bundle.destinations.iter().map(|one| one.id).filter(|id| self.states.contains_key(id)).collect();
        let mut obstacles = obstacles::of_each(pool, &known).await?;
        let mut all = Vec::new();
        for destination in &bundle.destinations {
            let state = self.states.get(&destination.id);
            let obstacles = obstacles.remove(&destination.id).unwrap_or_default();
            let status = DestinationStatus::read(pool, bundle, destination, state, obstacles, &self.refused).await?;
            all.push((status, Some(destination)));
        }
        for state in self.unread_of(bundle) {
            let next = resumed_by(pool, state).await?;
            all.push((DestinationStatus { next, ..DestinationStatus::unread(bundle, state, &self.refused) }, None));
        }
        Ok(all)
    }

    /// Like [`Self::statuses`], and adds who disabled a destination and why. Not every database role may read that.
    pub async fn statuses_with_reasons<'a>(
        &self,
        pool: &Pool,
        bundle: &'a ExaminedBundle,
    ) -> Result<Vec<(DestinationStatus, Option<&'a Destination>)>, OperationError> {
        let mut all = self.statuses(pool, bundle).await?;
        for (stands, _) in all.iter_mut().filter(|(stands, _)| stands.how == DISABLED) {
            stands.why = disabled_by(pool, stands.destination).await?;
            if is_retired(pool, stands.destination).await? {
                RETIRED.clone_into(&mut stands.how);
            }
        }
        Ok(all)
    }
}

/// The status of a destination.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DestinationStatus {
    pub destination: Uuid,
    pub name: String,
    pub tenant: Uuid,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub server: String,
    /// `ready`, `query fails`, `jobs wait` (for protection), `disabled`, `retired`, `needs attention`, or `paused`, which means unreachable. If the partners directory and the
    /// database differ: `not joined`, `refused`, `older version serves`, `older than the database's` or `no bundle here`.
    #[serde(rename = "stands")]
    pub how: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The revision that the database has, or 0 if its `partner.toml` has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_database: Option<i32>,
    /// The command that resumes it, if a person has to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The result of the last check of its current server and names, in a few words.
    pub checked: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<CheckSummary>,
}

impl DestinationStatus {
    async fn read(
        pool: &Pool,
        examined: &ExaminedBundle,
        destination: &Destination,
        state: Option<&DestinationState>,
        obstacles: Obstacles,
        hosts: &RefusedChanges,
    ) -> Result<Self, OperationError> {
        let apart = match apart(examined, destination, state, hosts)? {
            None if state.is_none() => match (&examined.manifest, holder_of_name(pool, destination).await?) {
                (Some(manifest), Some(by)) => {
                    refused(manifest, destination, &goes_on(None, hosts), &JoinOutcome::NameTaken { by })
                }
                _ => None,
            },
            apart => apart,
        };
        let (how, why) = match (state, apart) {
            (Some(state), Some((how, why))) => (how, Some(format!("{why}{}", also(state)))),
            (None, Some((how, why))) => (how, Some(why)),
            (None, None) => {
                ("not joined", Some("no host has served it yet; a new bundle is compiled first".to_owned()))
            }
            (Some(state), None) => crate::destinations::checked_status(state, obstacles),
        };
        let latest = store::latest_check(pool, destination.id, &destination.digests.checked).await?;
        let check = match (latest, &examined.manifest) {
            (Some(check), Some(manifest)) => {
                Some(summarize(&check, &manifest.contract, &manifest.names, &manifest.limits))
            }
            _ => None,
        };
        Ok(Self {
            destination: destination.id,
            name: destination.name.clone(),
            tenant: destination.tenant,
            server: destination.account().to_string(),
            how: how.to_owned(),
            why,
            in_database: state.map(|state| state.revision),
            next: if let Some(state) = state { resumed_by(pool, state).await? } else { None },
            checked: check
                .as_ref()
                .map_or_else(|| "not checked since last change".to_owned(), CheckSummary::in_few_words),
            check,
        })
    }

    /// True if hosts refuse this destination, or its whole bundle.
    pub fn is_refused(&self) -> bool {
        self.how == "refused"
    }

    /// True if the database has another version of it than the partners directory.
    pub fn differs_from_active_version(&self) -> bool {
        self.in_database.is_some()
            && ["refused", "not joined", "older version serves", "older than the database's"]
                .contains(&self.how.as_str())
    }

    /// The status of a destination whose `destinations.toml` cannot be read.
    fn unread(bundle: &ExaminedBundle, state: &DestinationState, hosts: &RefusedChanges) -> Self {
        let why =
            fault_of(bundle, state).map(|problem| format!("{problem}{}{}", goes_on(Some(state), hosts), also(state)));
        Self { how: "refused".to_owned(), why, ..Self::of_database(state) }
    }

    /// The status of a destination that no bundle in the directory has.
    pub fn without_bundle(state: &DestinationState) -> Self {
        let why = "its jobs wait until the bundle is back, unless a host still serves an older version";
        Self { how: "no bundle here".to_owned(), why: Some(why.to_owned()), ..Self::of_database(state) }
    }

    /// Fills only the fields that the database knows.
    fn of_database(state: &DestinationState) -> Self {
        Self {
            destination: state.id,
            name: state.name.clone(),
            tenant: state.tenant,
            server: String::new(),
            how: String::new(),
            why: None,
            in_database: Some(state.revision),
            next: None,
            checked: String::new(),
            check: None,
        }
    }
}

/// The error in the bundle that may be the reason why it lacks this destination.
fn fault_of<'a>(bundle: &'a ExaminedBundle, state: &DestinationState) -> Option<&'a BundleFault> {
    let own =
        bundle.refused.iter().find(|one| one.may_be(DestinationId(state.id), TenantId(state.tenant), &state.name));
    let refused = own.or_else(|| bundle.refused.iter().find(|one| one.id.is_none()));
    refused.map(|one| &one.fault).or(bundle.problems.first().filter(|_| bundle.destinations.is_empty()))
}

/// A clause that names what else blocks a destination, besides the problem with its bundle.
fn also(state: &DestinationState) -> String {
    match status(state) {
        ("ready", _) => String::new(),
        (how, None) => format!("; it is also {how}"),
        ("needs attention", Some(why)) => format!("; it has also needed attention {why}"),
        (how, Some(why)) => format!("; it is also {}: {why}", status_word(how)),
    }
}

/// The status and its reason, if the bundle on disk differs from the destination in the database.
fn apart(
    examined: &ExaminedBundle,
    destination: &Destination,
    state: Option<&DestinationState>,
    hosts: &RefusedChanges,
) -> Result<Option<(&'static str, String)>, OperationError> {
    if let Some(problem) = examined.problems.first() {
        return Ok(Some(("refused", format!("{problem}{}", goes_on(state, hosts)))));
    }
    let (Some(manifest), Some(state)) = (&examined.manifest, state) else { return Ok(None) };
    if state.tenant != destination.tenant || state.partner != manifest.partner {
        return Ok(refused(manifest, destination, &goes_on(None, hosts), &JoinOutcome::Foreign));
    }
    let (in_database, revision, order) = (state.revision, manifest.revision, manifest.compare_revision(state.revision));
    let own = serde_json::to_value(destination.revision_digests(manifest))?;
    let differ = store::differing_digests(&state.digests, &own);
    Ok(if order == Some(Ordering::Greater) {
        let why = format!(
            "hosts still use revision {in_database}, not {revision}: either they are compiling the new one, or \
             they refused it (see their logs)"
        );
        Some(("older version serves", why))
    } else if order == Some(Ordering::Less) {
        let why = format!(
            "hosts with this directory deliver under its contract, revision {revision}, but the database has revision {in_database}: restore that one, or raise `revision` above it"
        );
        Some(("older than the database's", why))
    } else if order.is_none() && !differ.is_empty() {
        Some((
            "not joined",
            "a different partner.toml is active: no host has loaded this one yet, or it is an outdated copy (see \
             `waybill doctor`)"
                .to_owned(),
        ))
    } else if !differ.is_empty() {
        refused(manifest, destination, &goes_on(Some(state), hosts), &JoinOutcome::SameRevision { differ })
    } else if state.digests != own || state.name != destination.name {
        Some(("not joined", "no host has applied the latest changes to destinations.toml yet, or running hosts have another version of it (see `waybill doctor`)".to_owned()))
    } else {
        None
    })
}

fn refused(
    manifest: &Manifest,
    destination: &Destination,
    consequence: &str,
    joining: &JoinOutcome,
) -> Option<(&'static str, String)> {
    let why = upkeep::registration_problem(manifest, destination, joining)?;
    Some(("refused", format!("{why}{consequence}")))
}

/// A clause that says what happens to a destination while its bundle is refused.
fn goes_on(state: Option<&DestinationState>, hosts: &RefusedChanges) -> String {
    match state {
        Some(state) if hosts.jobs_wait(state.id) => "; its jobs wait until this is fixed".to_owned(),
        Some(state) if hosts.is_left_to_others(state.id) => "; hosts with a valid copy send its files".to_owned(),
        Some(state) => format!(
            "; running hosts continue with the previous version{}, but a host that starts will not serve it",
            if state.revision == 0 { String::new() } else { format!(" (revision {} in the database)", state.revision) }
        ),
        None => "; running hosts continue with the previous version, if there is one".to_owned(),
    }
}

async fn holder_of_name(pool: &Pool, destination: &Destination) -> Result<Option<Uuid>, OperationError> {
    let all = store::destinations_of(pool, destination.tenant).await?;
    Ok(all.iter().find(|other| other.name == destination.name && other.id != destination.id).map(|other| other.id))
}
