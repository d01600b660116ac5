//! A drain sends the entries of one outbox channel. It claims a page of entries under one lease, emits them, records
//! the results, and goes on while pages are full.
//!
//! Any number of drains can share a channel. A drain counts a result as its own only if the database's write returned
//! `Applied`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_broker::Published;
use waybill_rules::policy::growing_delay;
use waybill_store::{self as store, ClaimedEntry, OutboxAnswer, Pool, Setback, StoreError};
use waybill_telemetry::metric::DRAINED;

use crate::emitter::{Emission, Emitter};
use crate::settings::{DispatcherError, DispatcherSettings, DrainPolicy, check_settings};

pub struct Drain {
    /// The channel of the outbox whose entries are drained.
    pub channel: String,
    /// The dispatcher's pool.
    pub pool: Pool,
    pub emitter: Arc<dyn Emitter>,
    pub settings: DispatcherSettings,
    pub policy: DrainPolicy,
    /// When this is canceled, a run ends after its current page.
    pub stop: CancellationToken,
}

/// What one run did.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Drained {
    pub pages: u32,
    /// Entries that this dispatcher completed, by what the broker had said.
    pub completed: BTreeMap<Published, u32>,
    /// Entries that this dispatcher failed, by the error's code.
    pub failed: BTreeMap<&'static str, u32>,
    /// Writes that had no effect, because this dispatcher no longer held the entry.
    pub not_ours: BTreeMap<OutboxAnswer, u32>,
    /// Entries that were given back without counting, because they were deferred or the lease was ending.
    pub released: u64,
}

impl Drain {
    /// Refuses settings under which entries would be emitted twice without need.
    pub fn checked(self) -> Result<Self, DispatcherError> {
        check_settings(&self.settings)?;
        let refusals =
            OutboxAnswer::ALL.into_iter().filter(|answer| *answer != OutboxAnswer::Applied).map(OutboxAnswer::as_str);
        for outcome in refusals.chain(["published", "duplicate", "deferred", "failed", "dead_lettered"]) {
            self.counter(outcome).increment(0);
        }
        Ok(self)
    }

    /// Drains what is ready.
    pub async fn run_once(&self) -> Result<Drained, StoreError> {
        let DispatcherSettings { owner, page, lease, .. } = &self.settings;
        let mut drained = Drained::default();
        while !self.stop.is_cancelled() {
            // Taken before the claim, so that our idea of the lease never outlasts the database's.
            let claimed_at = Instant::now();
            let token = self.policy.claim_leases.then(Uuid::new_v4);
            let entries = match token {
                Some(token) => store::claim_outbox(&self.pool, &self.channel, owner, token, *page, *lease).await?,
                None => store::select_outbox(&self.pool, &self.channel, *page).await?,
            };
            let full = entries.len() == *page as usize;
            drained.pages += u32::from(!entries.is_empty());
            self.drain(entries, token, claimed_at, &mut drained).await?;
            // The next page would be deferred too.
            if !full || drained.released > 0 {
                break;
            }
        }
        Ok(drained)
    }

    async fn drain(
        &self,
        entries: Vec<ClaimedEntry>,
        token: Option<Uuid>,
        claimed_at: Instant,
        drained: &mut Drained,
    ) -> Result<(), StoreError> {
        // `max_claims` limits only the claims that ended without a result. Those that ended in a failure count against
        // `max_failures`.
        let is_spent =
            |entry: &ClaimedEntry| self.policy.max_claims.is_some_and(|most| entry.claims - entry.failures > most);
        let (spent, entries): (Vec<_>, Vec<_>) = entries.into_iter().partition(is_spent);
        for entry in spent {
            let setback = Setback {
                error_code: None,
                failed: false,
                after: Duration::ZERO,
                dead_reason: Some("max_claims_exceeded"),
            };
            self.set_back(entry.message, token, setback, drained).await?;
        }
        let mut published = BTreeMap::new();
        for (entry, emission) in entries.iter().zip(self.emit(&entries, claimed_at).await) {
            match emission {
                Emission::Published(how) => {
                    published.insert(entry.message, how);
                }
                Emission::Deferred { code, after } => {
                    let setback =
                        Setback { error_code: Some(code.to_owned()), failed: false, after, dead_reason: None };
                    drained.released += u64::from(self.set_back(entry.message, token, setback, drained).await?);
                }
                Emission::Failed { code, why } => {
                    if self.set_back(entry.message, token, self.failure(entry, code), drained).await? {
                        *drained.failed.entry(code).or_default() += 1;
                        tracing::warn!(channel = self.channel, entry = %entry.message, code, why, "an outbox entry was not published");
                    }
                }
            }
        }
        if published.is_empty() {
            return Ok(());
        }
        let answers = store::complete_outbox(&self.pool, &published.keys().copied().collect::<Vec<_>>(), token).await?;
        for ((message, how), answer) in published.into_iter().zip(answers) {
            if self.count(message, answer, if how == Published::Duplicate { "duplicate" } else { "published" }, drained)
            {
                *drained.completed.entry(how).or_default() += 1;
            }
        }
        Ok(())
    }

    /// Emits the entries within the publish timeout. An emission that timed out may still have reached the receiver.
    async fn emit(&self, entries: &[ClaimedEntry], claimed_at: Instant) -> Vec<Emission> {
        let DispatcherSettings { publish_timeout, lease, .. } = self.settings;
        // A slow database may have used up the lease. This emission would then race with another drain's.
        if entries.is_empty() || claimed_at.elapsed() + publish_timeout >= lease {
            return vec![Emission::Deferred { code: "lease_ending", after: Duration::ZERO }; entries.len()];
        }
        let late =
            |_| vec![Emission::Failed { code: "publish_timeout", why: "no answer in time".to_owned() }; entries.len()];
        tokio::time::timeout(publish_timeout, self.emitter.emit(entries)).await.unwrap_or_else(late)
    }

    fn failure(&self, entry: &ClaimedEntry, code: &str) -> Setback {
        let failures = entry.failures.saturating_add(1);
        Setback {
            error_code: Some(code.to_owned()),
            failed: true,
            after: growing_delay(failures.unsigned_abs(), self.settings.first_retry, self.settings.longest_retry),
            dead_reason: self
                .policy
                .max_failures
                .is_some_and(|most| failures >= most)
                .then_some("max_failures_exceeded"),
        }
    }

    async fn set_back(
        &self,
        message: Uuid,
        token: Option<Uuid>,
        setback: Setback,
        drained: &mut Drained,
    ) -> Result<bool, StoreError> {
        let outcome = match (setback.dead_reason, setback.failed) {
            (Some(_), _) => "dead_lettered",
            (None, true) => "failed",
            (None, false) => "deferred",
        };
        let answer = store::set_back_outbox(&self.pool, message, token, &setback).await?;
        let applied = self.count(message, answer, outcome, drained);
        if let Some(reason) = setback.dead_reason.filter(|_| applied) {
            tracing::error!(channel = self.channel, entry = %message, reason, "an outbox entry is now a dead letter (waybill outbox list)");
        }
        Ok(applied)
    }

    /// Returns true if the write took effect. Otherwise this drain no longer held the entry.
    fn count(&self, message: Uuid, answer: OutboxAnswer, outcome: &'static str, drained: &mut Drained) -> bool {
        if answer == OutboxAnswer::Applied {
            self.counter(outcome).increment(1);
            return true;
        }
        self.counter(answer.as_str()).increment(1);
        *drained.not_ours.entry(answer).or_default() += 1;
        tracing::warn!(entry = %message, owner = self.settings.owner, answer = answer.as_str(), "an outbox entry no longer belonged to this dispatcher");
        false
    }

    fn counter(&self, outcome: &'static str) -> metrics::Counter {
        metrics::counter!(DRAINED, "channel" => self.channel.clone(), "outcome" => outcome)
    }
}
