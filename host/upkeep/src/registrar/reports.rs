//! Passes the registrar's state on: to the registry, to the host's heartbeat, and to the audit log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use waybill_store::hosts::{Refusals, RefusedProtection, Signer};
use waybill_store::signed_bundles;

use super::state::{BundleState, State};
use super::{BundleChange, Registrar, RegistrarError, RunReport};

/// An outdated copy stops at once. That is reported only after this time, because every deployment reaches one host first.
const TIME_TO_CATCH_UP: Duration = Duration::from_secs(10);

impl Registrar {
    /// Watches the reasons for which bundles or destinations are refused. The receiver is also notified when the served
    /// bundles change.
    pub fn refusals(&self) -> watch::Receiver<Refusals> {
        self.refusals.subscribe()
    }

    /// Watches the protection (encryption, signing or approval) that the refused bundles ask for.
    pub fn refused_protection(&self) -> watch::Receiver<RefusedProtection> {
        self.refused_protection.subscribe()
    }

    /// Watches who has signed the served bundles.
    pub fn signers(&self) -> watch::Receiver<Vec<Signer>> {
        self.signers.subscribe()
    }

    pub(super) fn update_registry(&self, state: &mut State) {
        self.registry.replace(state.in_service());
        self.publish_refusals(state);
    }

    /// Also updates the registry, if a refusal has suspended a destination or ended its suspension.
    pub(super) fn update_refusals(&self, state: &mut State) {
        let in_service = state.in_service();
        let wanted: BTreeSet<_> = in_service.iter().flat_map(|bundle| &bundle.destinations).map(|one| one.id).collect();
        let has_kept_all = state.known.values().flat_map(BundleState::accepted).all(|bundle| {
            bundle.destinations.iter().all(|one| wanted.contains(&one.id) == self.registry.find(one.id).is_some())
        });
        if !has_kept_all {
            self.registry.replace(in_service);
        }
        self.publish_refusals(state);
    }

    fn publish_refusals(&self, state: &mut State) {
        let mut refusals: Refusals = state.known.values().flat_map(|known| known.refusals.clone()).collect();
        refusals.extend(state.signing.fault.clone().map(|fault| (fault, Vec::new())));
        let (mut stopped, mut news, now) = (BTreeMap::new(), Vec::new(), Instant::now());
        for (bundle, why) in state.objections() {
            let due = stopped.entry(why.clone()).or_insert_with(|| {
                let grace = if state.signing.outdated(bundle).is_some() { TIME_TO_CATCH_UP } else { Duration::ZERO };
                state.stopped.get(&why).copied().unwrap_or(Some(now + grace))
            });
            if due.take_if(|due| *due <= now).is_some() {
                tracing::error!(bundle = bundle.directory, "{why}");
                news.push((bundle.directory.clone(), why.clone()));
            }
            if due.is_none() {
                refusals.entry(why).or_default().extend(bundle.destinations.iter().map(|one| one.id));
            }
        }
        state.stopped = stopped;
        state.unaudited.extend(news);
        let asking = state.known.values().filter(|known| !state.signing.is_outdated(known.origin.as_ref()));
        self.refused_protection.send_replace(asking.flat_map(|known| known.asked.clone()).collect());
        self.signers.send_replace(state.signing.signers(&self.registry.bundles()));
        self.refusals.send_replace(refusals);
    }

    /// Ends a run by writing its refusals to the audit log. If that fails, the next run writes them.
    pub(super) async fn finish(
        &self,
        state: &mut State,
        mut run: RunReport,
    ) -> Result<Vec<BundleChange>, RegistrarError> {
        for change in &run.changes {
            if let BundleChange::Refused { bundle, why, .. } = change {
                state.unaudited.push((bundle.clone(), why.clone()));
            }
        }
        if !state.unaudited.is_empty() {
            match signed_bundles::audit_refusals(&self.pool, &self.host, &state.unaudited).await {
                Ok(()) => state.unaudited.clear(),
                Err(error) => run.fail(error.into()),
            }
        }
        run.into_result()
    }
}
