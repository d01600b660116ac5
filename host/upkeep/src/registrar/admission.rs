//! Decides which newly loaded bundles replace their previous versions, as far as the database and the other bundles
//! allow.
//!
//! An error in one destination refuses only that destination. Its last good version stays in service, together with the
//! manifest and the plugins that it was loaded with. A bundle that has no destination left is refused as a whole.

use std::cell::LazyCell;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use uuid::Uuid;
use waybill_bundle::{BundleError, BundleFault, UncheckedBundle};
use waybill_plugin::{Bundle, Destination};
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::status::Role;
use waybill_store::versions::Occasion;
use waybill_store::{self as store, JoinOutcome, PresentedVersion};

use super::joining::{
    self, destination_row, may_be_half_copied, newer_in_database, refusal, warn_of_weaknesses, with_only,
};
use super::on_record::predict_conflicts;
use super::state::{BundleState, Candidate, State, conflict, unprotected};
use super::{BundleChange, Registrar, RegistrarError, RunReport, comparison, refuse};

type JoinOutcomes = Vec<(Uuid, JoinOutcome)>;

pub(super) struct Refusal {
    /// The position of its bundle among those that were tried together.
    index: usize,
    /// `None` if the whole bundle is refused.
    destination: Option<Uuid>,
    pub fault: BundleFault,
}

impl Registrar {
    /// Returns true if anything is served that was not before.
    pub(super) async fn admit(&self, state: &mut State, run: &mut RunReport, mut candidates: Vec<Candidate>) -> bool {
        let outcomes = loop {
            if candidates.is_empty() {
                return false;
            }
            // After a refusal the rest is checked again, because an old version keeps its names and ids.
            match self.register(state, &candidates).await {
                Ok(Ok(outcomes)) => break outcomes,
                Ok(Err(refusals)) => self.take_out(state, run, &mut candidates, refusals),
                Err(error) => {
                    run.fail(error);
                    return false;
                }
            }
        };
        // Only a host with a worker learns from the database whether it takes the whole bundle.
        if self.pool.role() == Role::Worker && !self.pool.is_dry_run() {
            let whole = candidates.iter().filter(|one| one.bundle.refused.is_empty());
            if whole.filter(|one| state.signing.accept(&one.bundle)).count() > 0
                && let Err(error) = state.signing.exchange(&self.pool).await
            {
                run.fail(error.into());
            }
        }
        let (mut any, mut changed) = (false, Vec::new());
        for candidate in candidates {
            let fresh = self.unserved_part(&candidate.bundle);
            let has_served = state.known.get(&candidate.directory).is_some_and(|known| known.served.is_some());
            let is_news = fresh.is_some() || candidate.bundle.destinations.is_empty();
            if is_news {
                warn_of_weaknesses(&candidate.bundle);
                let (bundle, revision) = (candidate.bundle.directory.clone(), candidate.bundle.manifest.revision);
                run.report(match newer_in_database(&candidate.bundle, &outcomes) {
                    Some(in_database) => BundleChange::Older { bundle, revision, in_database },
                    None if has_served => BundleChange::Replaced { bundle, revision },
                    None => BundleChange::Added { bundle, revision },
                });
            }
            any |= is_news;
            changed.extend(fresh.filter(|_| has_served));
            serve(state, run, candidate);
        }
        if any {
            self.update_registry(state);
        } else {
            self.update_refusals(state);
        }
        // Jobs that the old version's rules deferred may be able to start now.
        for destination in changed.iter().flat_map(|bundle| &bundle.destinations) {
            if let Err(error) =
                store::wake_waiting(&self.pool, TenantId(destination.tenant), DestinationId(destination.id)).await
            {
                run.fail(error.into());
            }
        }
        any
    }

    /// Returns the bundle with only the destinations that are not served yet. When a bundle is retried because of one
    /// destination, the others need not be written again.
    fn unserved_part(&self, bundle: &Arc<Bundle>) -> Option<Arc<Bundle>> {
        with_only(bundle, |one| self.registry.find(one.id).is_none_or(|served| !Arc::ptr_eq(&served.destination, one)))
    }

    /// Writes all candidates to the database, or returns at least one refusal.
    async fn register(
        &self,
        state: &State,
        candidates: &[Candidate],
    ) -> Result<Result<JoinOutcomes, Vec<Refusal>>, RegistrarError> {
        let objection = |(index, one): (usize, &Candidate)| {
            let what = state.signing.objection(&one.bundle).or_else(|| state.signing.incompleteness(&one.bundle))?;
            Some(Refusal { index, destination: None, fault: BundleFault::OnRecord { what } })
        };
        let objections: Vec<_> = candidates.iter().enumerate().filter_map(objection).collect();
        if !objections.is_empty() {
            return Ok(Err(objections));
        }
        if let Some((index, fault)) = conflict(state, candidates) {
            let destination =
                if let BundleFault::DestinationTaken { destination, .. } = fault { Some(destination) } else { None };
            return Ok(Err(vec![Refusal { index, destination, fault }]));
        }
        let bundles: Vec<_> = candidates.iter().map(|candidate| Arc::clone(&candidate.bundle)).collect();
        // Before a blocked bundle is retried, find the conflicts that are certain. Otherwise a destination that is
        // served but disabled would lose its name to the one that is retried.
        if candidates.iter().any(|one| state.known.get(&one.directory).is_some_and(|known| known.blocked.is_some())) {
            let certain = self.certain_refusals(&bundles).await?;
            if !certain.is_empty() {
                return Ok(Err(certain));
            }
        }
        let (indices, parts): (Vec<usize>, Vec<_>) =
            bundles.iter().enumerate().filter_map(|(index, one)| Some((index, self.unserved_part(one)?))).unzip();
        let first = match self.join(&parts, |one| self.occasion(one, state.suspended(one.id))).await? {
            Ok(outcomes) => return Ok(Ok(outcomes)),
            Err(first) => Refusal { index: indices.get(first.index).copied().unwrap_or_default(), ..first },
        };
        let certain = if first.destination.is_some() { self.certain_refusals(&bundles).await? } else { Vec::new() };
        Ok(Err(if certain.is_empty() { vec![first] } else { certain }))
    }

    async fn certain_refusals(&self, bundles: &[Arc<Bundle>]) -> Result<Vec<Refusal>, RegistrarError> {
        // A host without a worker writes no names, and so has no conflicts over them.
        if self.pool.role() == Role::Recovery {
            return Ok(Vec::new());
        }
        let conflicts = predict_conflicts(bundles, &store::all_destinations(&self.pool).await?).into_iter();
        Ok(conflicts.map(|(index, id, fault)| Refusal { index, destination: Some(id), fault }).collect())
    }

    /// Removes the refused destinations from their candidates, and the refused bundles from the list.
    fn take_out(
        &self,
        state: &mut State,
        run: &mut RunReport,
        candidates: &mut Vec<Candidate>,
        refusals: Vec<Refusal>,
    ) {
        let mut whole = BTreeMap::new();
        for Refusal { index, destination, fault } in refusals {
            match destination.zip(candidates.get_mut(index)) {
                Some((id, candidate)) => {
                    Arc::make_mut(&mut candidate.bundle).refuse(id, fault);
                    whole.extend(candidate.bundle.whole_fault().map(|fault| (index, fault)));
                }
                None => drop(whole.insert(index, fault)),
            }
        }
        for (index, fault) in whole.into_iter().rev() {
            let Candidate { directory, contents, bundle, loaded } = candidates.remove(index);
            if let Some(known) = state.known.get_mut(&directory)
                && bundle.signed().is_none()
                && known.served.take_if(|served| may_be_half_copied(served, &loaded)).is_some()
            {
                tracing::error!(
                    bundle = bundle.directory,
                    "the active revision now has different plugins, so the bundle may have been loaded while it was \
                     being copied; its jobs wait"
                );
                known.kept.clear();
                self.update_registry(state);
            }
            let blocked = (is_conflict(&fault) || has_conflict(&bundle)).then_some(loaded);
            refuse(state, run, directory, contents, blocked, &BundleError { bundle: bundle.directory.clone(), fault });
        }
        self.update_refusals(state);
    }

    /// Writes the destinations of these bundles to the database, either all or none.
    pub(super) async fn join(
        &self,
        bundles: &[Arc<Bundle>],
        occasion: impl Fn(&Destination) -> Occasion,
    ) -> Result<Result<JoinOutcomes, Refusal>, RegistrarError> {
        let (mut all, mut presented, host) = (Vec::new(), BTreeMap::new(), self.serving_host());
        for (index, bundle) in bundles.iter().enumerate() {
            for destination in &bundle.destinations {
                let version = comparison::served_version(bundle, destination, occasion(destination));
                let tenant_name = destination.tenant_name.as_ref();
                presented.insert(destination.id, PresentedVersion { host: &host, tenant_name, version });
                match destination_row(bundle, destination) {
                    Ok(joined) => all.push(joined),
                    Err(error) => {
                        let what = format!("the destination {} cannot be written as JSON: {error}", destination.id);
                        let fault = BundleFault::OnRecord { what };
                        return Ok(Err(Refusal { index, destination: Some(destination.id), fault }));
                    }
                }
            }
        }
        if all.is_empty() {
            return Ok(Ok(Vec::new()));
        }
        let outcomes = joining::join(&self.pool, &all, &presented).await?;
        let refused = outcomes.iter().filter(|(_, outcome)| outcome.refuses()).find_map(|(id, outcome)| {
            let destination = (!matches!(outcome, JoinOutcome::SameRevision { .. })).then_some(*id);
            let mut bundles = bundles.iter().enumerate();
            bundles
                .find_map(|(index, bundle)| Some(Refusal { index, destination, fault: refusal(bundle, *id, outcome)? }))
        });
        Ok(refused.map_or(Ok(outcomes), Err))
    }
}

/// Records a bundle as served, keeps the last good versions of its refused destinations, and reports each refusal once.
fn serve(state: &mut State, run: &mut RunReport, Candidate { directory, contents, bundle, loaded }: Candidate) {
    let old = state.known.remove(&directory);
    let accepted: HashSet<Uuid> = bundle.destinations.iter().map(|one| one.id).collect();
    let is_version_of = |refused: &waybill_bundle::RefusedDestination, one: &Destination| {
        refused.may_be(DestinationId(one.id), TenantId(one.tenant), &one.name)
            || (refused.id.is_none() && refused.file == one.version().file)
    };
    let stays = |one: &Arc<Destination>| {
        !accepted.contains(&one.id) && bundle.refused.iter().any(|refused| is_version_of(refused, one))
    };
    let earlier = old.iter().flat_map(BundleState::accepted).filter(|earlier| earlier.partner == bundle.partner);
    let kept: Vec<_> = earlier.filter_map(|earlier| with_only(earlier, stays)).collect();
    let reported: HashSet<_> =
        old.iter().filter(|old| old.contents == contents).flat_map(|old| old.refusals.keys()).collect();
    let (mut refusals, mut suspended, mut asked) = (BTreeMap::new(), HashSet::new(), BTreeMap::new());
    let files = LazyCell::new(|| UncheckedBundle::read(&directory));
    for refused in &bundle.refused {
        let earlier: Vec<_> =
            kept.iter().filter_map(|kept| with_only(kept, |one| is_version_of(refused, one))).collect();
        let (waiting, consequence) = unprotected(&files, &earlier);
        let why = format!("in bundle {}, {refused}{consequence}", bundle.directory);
        let mut affected: Vec<_> = earlier.iter().flat_map(|kept| &kept.destinations).map(|one| one.id).collect();
        let is_valid = earlier.iter().all(|kept| state.signing.objection(kept).is_none());
        let serving = !affected.is_empty() && waiting.is_empty() && is_valid;
        if affected.is_empty() {
            affected.extend(refused.id.filter(|id| !accepted.contains(id) && state.lacks(*id)));
        }
        suspended.extend(waiting);
        asked.extend(state.asked_by(&files, &affected));
        if !reported.contains(&why) {
            let change = BundleChange::Refused { bundle: bundle.directory.clone(), why: why.clone(), serving };
            change.log();
            run.changes.push(change);
        }
        refusals.insert(why, affected);
    }
    let blocked = has_conflict(&bundle).then_some(loaded);
    let origin = bundle.signed().map(|signed| (bundle.partner.clone(), signed.copy.clone()));
    state.known.insert(
        directory.clone(),
        BundleState { refusals, contents, served: Some(bundle), kept, blocked, suspended, asked, origin },
    );
}

fn has_conflict(bundle: &Bundle) -> bool {
    bundle.refused.iter().any(|refused| is_conflict(&refused.fault))
}

/// True for a refusal that can end without a change to this bundle.
const fn is_conflict(fault: &BundleFault) -> bool {
    matches!(
        fault,
        BundleFault::NameTaken { .. } | BundleFault::PartnerTaken { .. } | BundleFault::DestinationTaken { .. }
    )
}
