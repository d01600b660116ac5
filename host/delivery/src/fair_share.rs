//! Shares a worker's slots, one for each concurrent attempt, among tenants, partners and destinations. None of them
//! gets all slots while the host also serves another one.
//!
//! It also remembers for a moment which destinations are at a limit, so that the worker does not receive their wake-ups
//! in vain.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;
use waybill_plugin::{Bundle, ServedDestination};

/// How long a destination at its limit is skipped, unless one of this worker's sessions there ends.
const FULL_FOR: Duration = Duration::from_millis(900);
/// For this long afterwards, wake-ups are received one by one, because most of a batch would be refused.
const ONE_BY_ONE_FOR: Duration = Duration::from_secs(10);

pub struct FairShare {
    most_per_group: usize,
    state: Mutex<State>,
}

/// Each running attempt holds a clone of the entries of its three groups, so a reference count is the number of attempts
/// plus one. Every poll looks up every destination, so the maps keep only busy groups, and need no hashing.
#[derive(Default)]
struct State {
    tenants: BTreeMap<Uuid, Arc<()>>,
    partners: BTreeMap<String, Arc<()>>,
    destinations: BTreeMap<Uuid, Arc<()>>,
    full_until: BTreeMap<Uuid, Instant>,
    last_taken: BTreeMap<Uuid, Instant>,
}

impl FairShare {
    /// A quarter of `concurrency`, and at least one slot, is kept for other groups. A single slot is not shared out.
    pub fn new(concurrency: usize) -> Self {
        let others = (concurrency / 4).max(1);
        Self { most_per_group: concurrency.saturating_sub(others).max(1), state: Mutex::default() }
    }

    /// Returns how many more attempts each destination may begin.
    pub fn remaining(&self, bundles: &[Arc<Bundle>]) -> Vec<(Uuid, usize)> {
        let all = || bundles.iter().flat_map(|bundle| bundle.destinations.iter().map(|one| (&bundle.partner, one)));
        let Some((first_partner, first)) = all().next() else { return Vec::new() };
        // A group that contains every destination keeps nobody waiting, so it is not limited.
        let limits_tenants = all().any(|(_, one)| one.tenant != first.tenant);
        let limits_partners = all().any(|(partner, _)| partner != first_partner);
        let limits_destinations = all().nth(1).is_some();
        let (state, now) = (self.state(), Instant::now());
        let attempts = |group: Option<&Arc<()>>| group.map_or(0, |taken| Arc::strong_count(taken) - 1);
        let left = all().map(|(partner, one)| {
            let own_attempts = attempts(state.destinations.get(&one.id));
            // While this worker uses all of the destination's sessions, a further claim would be refused. The
            // destination is skipped for only `FULL_FOR`, so policy still evaluates its other jobs during a long
            // attempt.
            let uses_all_sessions = one.rules.sessions.is_some_and(|most| own_attempts >= most.get() as usize)
                && state.last_taken.get(&one.id).is_some_and(|taken| now < *taken + FULL_FOR);
            let by_limit = match state.full_until.get(&one.id) {
                _ if uses_all_sessions => 0,
                Some(until) if now < *until => 0,
                Some(until) if now < *until + ONE_BY_ONE_FOR => 1,
                Some(_) | None => usize::MAX,
            };
            // A host with several tenants or partners also has several destinations.
            let of_tenant = if limits_tenants { attempts(state.tenants.get(&one.tenant)) } else { 0 };
            let of_partner = if limits_partners { attempts(state.partners.get(partner)) } else { 0 };
            let by_share = self.most_per_group.saturating_sub(own_attempts.max(of_tenant).max(of_partner));
            (one.id, if limits_destinations { by_limit.min(by_share) } else { by_limit })
        });
        left.collect()
    }

    /// Counts an attempt until the returned value is dropped.
    pub fn take(&self, served: &ServedDestination) -> [Arc<()>; 3] {
        let (mut state, ServedDestination { bundle, destination }) = (self.state(), served);
        state.tenants.retain(|_, taken| Arc::strong_count(taken) > 1);
        state.partners.retain(|_, taken| Arc::strong_count(taken) > 1);
        state.destinations.retain(|_, taken| Arc::strong_count(taken) > 1);
        state.last_taken.insert(destination.id, Instant::now());
        [
            Arc::clone(state.tenants.entry(destination.tenant).or_default()),
            Arc::clone(state.partners.entry(bundle.partner.clone()).or_default()),
            Arc::clone(state.destinations.entry(destination.id).or_default()),
        ]
    }

    /// Notes that a claim was refused because the destination is at a limit.
    pub fn mark_full(&self, destination: Uuid) {
        self.state().full_until.insert(destination, Instant::now() + FULL_FOR);
    }

    /// Notes that one of this worker's sessions at the destination has ended.
    pub fn mark_free(&self, destination: Uuid) {
        self.state().full_until.entry(destination).and_modify(|until| *until = Instant::now());
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
