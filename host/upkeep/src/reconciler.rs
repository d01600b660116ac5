//! The reconciler: looks again at what is unknown, until evidence settles it, and for acknowledgments that come late.
//!
//! A look is a row of `looks` with a lease, so that one reconciler at a time works on an attempt. It concludes by the
//! verdict's rules only, from `OutcomeUnknown` only, and once. An attempt that lost its job without a publish fence is
//! settled by that alone; one whose publish was not answered may have its temporary file removed, where the contract gives
//! leave and the rules say that it harms nothing. What a look finds is appended when it is something new.
//!
//! After Completed and Failed it looks for the contract's acknowledgment period. What contradicts the record is appended
//! and alerts, and changes no state: a named person corrects.

use std::error::Error as _;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_attempt::{remove_temporary, remove_unless_published};
use waybill_rules::job::evidence::Evidence;
use waybill_rules::job::facts::Found;
use waybill_rules::job::status::Status;
use waybill_rules::job::verdict::{
    Acceptance, Conclusion, Leave, Lost, NotDeliveredProof, after_removal, without_fence, worth_removing,
};
use waybill_rules::policy::growing_delay;
use waybill_store::{self as store, DueLook, NextLook, Pool, Reconciliation, StoreError, Write};

use super::ground::ground;
use super::inspection::{Inspection, Inspector, Uninspected};

/// Looks at a time, and those of them at one partner: one that does not answer keeps no other waiting.
const AT_ONCE: usize = 4;
const AT_ONE_PARTNER: usize = 2;

/// How long a free place waits for a look that comes due while others are under way.
const BESIDE_LOOKS: Duration = Duration::from_secs(5);

/// The next look comes no sooner after a removal, also where the contract names no `settle` time.
const AFTER_REMOVAL: Duration = Duration::from_secs(5);

/// How the reconciler works.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReconcilerSettings {
    /// Who looks, for people.
    pub owner: String,
    /// How long a look is kept from other reconcilers.
    pub lease: Duration,
    /// The wait after the first look; doubled with each further one.
    pub first_wait: Duration,
    pub longest_wait: Duration,
}

/// A reconciler over its own login.
pub struct Reconciler {
    pool: Pool,
    inspector: Inspector,
    settings: ReconcilerSettings,
    /// No look begins after it.
    stop: CancellationToken,
}

/// What became of one look.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum LookResult {
    /// The outcome was settled by this look.
    Reconciled(Status),
    /// Still unknown.
    Open,
    /// Our temporary file was asked away; the next look weighs it.
    Removed,
    /// What was found speaks against the record.
    Contradicted,
    /// Nothing new about a recorded outcome.
    Quiet,
    /// The look was another's, or there is nothing left to look for.
    NotOurs,
    /// The database refused, or what is on record could not be read: told in the log, and tried again after the lease.
    Failed,
}

impl Reconciler {
    pub fn new(pool: Pool, inspector: Inspector, settings: ReconcilerSettings) -> Self {
        Self { pool, inspector, settings, stop: CancellationToken::new() }
    }

    /// Begins no further look once `stop` is canceled.
    #[must_use]
    pub fn until(self, stop: CancellationToken) -> Self {
        Self { stop, ..self }
    }

    /// Does every look that is due, until none is under way and none is left.
    pub async fn run_once(&self) -> Result<Vec<LookResult>, StoreError> {
        let (mut looked, mut failed) = (Vec::new(), None);
        let (mut under_way, mut partners) = (FuturesUnordered::new(), Vec::new());
        loop {
            // After a failure what was begun at a partner is finished, and nothing else begun.
            while failed.is_none() && !self.stop.is_cancelled() && under_way.len() < AT_ONCE {
                match self.claim(&partners).await {
                    Ok(Some((look, partner))) => {
                        partners.extend(partner.clone());
                        under_way.push(async move {
                            let what =
                                if partner.is_some() { self.look(&look).await } else { self.by_the_row(&look).await };
                            (look, partner, what)
                        });
                    }
                    Ok(None) => break,
                    Err(error) => failed = Some(error),
                }
            }
            let (look, partner, what) = match tokio::time::timeout(BESIDE_LOOKS, under_way.next()).await {
                Ok(Some(done)) => done,
                Ok(None) => return failed.map_or(Ok(looked), Err),
                Err(_) => continue,
            };
            if let Some(ended) = partners.iter().position(|one| Some(one) == partner.as_ref()) {
                partners.swap_remove(ended);
            }
            match what {
                Ok(what) => looked.push(what),
                Err(error @ (StoreError::NeverSent { .. } | StoreError::MaybeCommitted { .. })) => failed = Some(error),
                // One that nobody can read keeps no other from being looked at.
                Err(error @ (StoreError::Answered { .. } | StoreError::Unreadable { .. })) => {
                    tracing::error!(job = %look.job, attempt = %look.attempt, %error, source = error.source().map(tracing::field::display), "a look failed; trying again");
                    looked.push(LookResult::Failed);
                }
            }
        }
    }

    /// The next look, with its partner; without one where only the row can be asked. `under_way`: the partner of each look.
    async fn claim(&self, under_way: &[String]) -> Result<Option<(DueLook, Option<String>)>, StoreError> {
        // A run may go on for hours, and bundles come and go.
        let mut free = self.inspector.destinations();
        let halted = store::halted_destinations(&self.pool).await?;
        free.retain(|(destination, _)| !halted.contains(destination));
        free.retain(|(_, partner)| under_way.iter().filter(|one| *one == partner).count() < AT_ONE_PARTNER);
        let destinations: Vec<Uuid> = free.iter().map(|(destination, _)| *destination).collect();
        let ReconcilerSettings { owner, lease, .. } = &self.settings;
        let look = store::claim_look(&self.pool, owner, &destinations, *lease).await?;
        Ok(look.map(|look| {
            let partner = free.into_iter().find(|(destination, _)| *destination == look.destination);
            (look, partner.map(|(_, partner)| partner))
        }))
    }

    async fn look(&self, look: &DueLook) -> Result<LookResult, StoreError> {
        // Done before the look's lease is.
        let within = self.settings.lease / 4 * 3;
        let inspection = match self.inspector.inspect(&self.pool, look.job, look.attempt, within).await? {
            Ok(inspection) => inspection,
            // Its bundle went away after the look was claimed, or its server is busy with our deliveries.
            Err(Uninspected::NotServed | Uninspected::NoTurn) => return self.by_the_row(look).await,
            Err(Uninspected::NeverAuthorized) => {
                store::finish_look(&self.pool, look, None, NextLook::Never).await?;
                return Ok(LookResult::NotOurs);
            }
        };
        let looked = match inspection.attempt.status {
            Status::OutcomeUnknown => self.outcome(look, &inspection).await,
            Status::Completed | Status::Failed => self.late(look, &inspection).await,
            Status::Queued
            | Status::Running
            | Status::Delivering
            | Status::Canceled
            | Status::Rejected
            | Status::Stopped => {
                store::finish_look(&self.pool, look, None, NextLook::Never).await?;
                Ok(LookResult::NotOurs)
            }
        };
        inspection.close().await;
        looked
    }

    /// Without a look at the partner: an attempt that never passed the publish fence is settled by its row alone. Any other look is
    /// put off: a bundle may come back, and other hosts may have it.
    async fn by_the_row(&self, look: &DueLook) -> Result<LookResult, StoreError> {
        if let Some(status) = self.reconcile(look, None, &self.run(), store::Conclusion::NeverFenced).await? {
            return Ok(LookResult::Reconciled(status));
        }
        store::finish_look(&self.pool, look, look.last_found.as_ref(), NextLook::After(self.wait(look))).await?;
        Ok(LookResult::NotOurs)
    }

    async fn outcome(&self, look: &DueLook, inspection: &Inspection) -> Result<LookResult, StoreError> {
        let run = self.run();
        self.append_if_new(look, inspection, &run, None).await?;
        let conclusion = conclude(inspection);
        let settled = match conclusion {
            Conclusion::Completed(proof) => {
                let conclusion = store::Conclusion::Completed(ground(proof, inspection));
                self.reconcile(look, Some(inspection), &run, conclusion).await?
            }
            Conclusion::NotDelivered(NotDeliveredProof::NoFence) => {
                if let Some(Found::Present(_)) = inspection.observation.look.as_ref().map(|look| &look.found) {
                    tracing::warn!(job = %look.job, attempt = %look.attempt, name = inspection.expected.name, "a file that is not ours has the final name of an attempt that never published");
                }
                self.reconcile(look, Some(inspection), &run, store::Conclusion::NeverFenced).await?
            }
            Conclusion::NotDelivered(
                NotDeliveredProof::NeverSent
                | NotDeliveredProof::RefusedAndUnchanged
                | NotDeliveredProof::TemporaryRemoved,
            ) => self.reconcile(look, Some(inspection), &run, store::Conclusion::NotDelivered).await?,
            Conclusion::Unknown(_) => None,
        };
        if let Some(status) = settled {
            if matches!(conclusion, Conclusion::NotDelivered(_)) || inspection.left_a_link() {
                self.clear_up(look, inspection, &run).await;
            }
            return Ok(LookResult::Reconciled(status));
        }
        if matches!(conclusion, Conclusion::Unknown(_)) && self.remove(look, inspection, &run).await? {
            let settle = inspection.contract.settle.unwrap_or_default();
            self.put_off(look, inspection, settle.max(AFTER_REMOVAL)).await?;
            return Ok(LookResult::Removed);
        }
        self.put_off(look, inspection, self.wait(look)).await?;
        Ok(LookResult::Open)
    }

    /// The state that was written, if it was.
    async fn reconcile(
        &self,
        look: &DueLook,
        inspection: Option<&Inspection>,
        run: &str,
        conclusion: store::Conclusion,
    ) -> Result<Option<Status>, StoreError> {
        let concluded = inspection.map_or(Conclusion::NotDelivered(NotDeliveredProof::NoFence), conclude);
        let reconciliation = Reconciliation {
            job: look.job,
            attempt: look.attempt,
            conclusion,
            proof: serde_json::json!({
                "conclusion": concluded.code(),
                "sentence": concluded.sentence(),
                "observation": inspection.and_then(Inspection::seen),
            }),
            run: run.to_owned(),
            look_after: self.settings.first_wait,
            acknowledgment_within: inspection.and_then(|inspection| inspection.acknowledgment_period),
        };
        match store::reconcile(&self.pool, reconciliation).await? {
            Write::Written(()) => {
                let to = conclusion.status();
                tracing::info!(job = %look.job, attempt = %look.attempt, from = "OutcomeUnknown", %to, why = concluded.code(), "reconciled");
                Ok(Some(to))
            }
            Write::Refused(found) => {
                tracing::info!(job = %look.job, attempt = %look.attempt, status = %found.status, held = !found.history_known, "not reconciled: it was settled elsewhere, it is held back after a restore, or the grounds no longer hold");
                Ok(None)
            }
            Write::Absent => Ok(None),
        }
    }

    /// The temporary-name fence. True if the file was asked away, whatever the answer.
    async fn remove(&self, look: &DueLook, inspection: &Inspection, run: &str) -> Result<bool, StoreError> {
        let (Some(facts), Some(temporary), Some(session)) =
            (&inspection.facts, &inspection.temporary, &inspection.session)
        else {
            return Ok(false);
        };
        let contract = &inspection.contract;
        let leave =
            Leave { may_remove_temporaries: contract.may_remove_temporaries, one_name_space: contract.one_name_space };
        if !worth_removing(facts, leave) {
            return Ok(false);
        }
        let intended = store::intend_removal(&self.pool, look, run, temporary, self.settings.lease).await?;
        if !intended.is_written() {
            return Ok(false);
        }
        let answer =
            remove_unless_published(session, &inspection.expected.name, temporary, facts.publish_overwrites()).await;
        tracing::info!(job = %look.job, attempt = %look.attempt, temporary, ?answer, "removal of the temporary file");
        let evidence = Evidence::RemovalAnswered { temporary: temporary.clone(), answer };
        let appended = store::append_evidence(&self.pool, look.job, look.attempt, run, &evidence).await?;
        if !appended.is_written() {
            tracing::error!(job = %look.job, attempt = %look.attempt, "the answer to a removal could not be recorded, so the absence of that temporary file proves nothing");
        }
        Ok(true)
    }

    /// Removes what is left of an attempt whose outcome is recorded. Should the
    /// worker of one without a publish fence wake up, the fence stops it all the same.
    async fn clear_up(&self, look: &DueLook, inspection: &Inspection, run: &str) {
        let found = inspection.observation.temporary.as_ref().map(|look| &look.found);
        let (Some(temporary), Some(session), Some(Found::Present(_)), true) =
            (&inspection.temporary, &inspection.session, found, inspection.contract.may_remove_temporaries)
        else {
            return;
        };
        let answer = remove_temporary(session, temporary).await;
        tracing::info!(job = %look.job, attempt = %look.attempt, temporary, ?answer, "removal of the temporary file of a settled attempt");
        let evidence = Evidence::RemovalAnswered { temporary: temporary.clone(), answer };
        let appended = store::append_evidence(&self.pool, look.job, look.attempt, run, &evidence).await;
        if !appended.as_ref().is_ok_and(Write::is_written) {
            tracing::error!(job = %look.job, attempt = %look.attempt, error = appended.err().map(tracing::field::display), "the removal of the temporary file could not be recorded");
        }
    }

    /// A look at a recorded outcome: what speaks against it is appended and alerts.
    async fn late(&self, look: &DueLook, inspection: &Inspection) -> Result<LookResult, StoreError> {
        let against = inspection.against_record;
        let new = self.append_if_new(look, inspection, &self.run(), against).await?;
        if let Some(against) = against.filter(|_| new) {
            // Before the look is finished, so that a crash in between repeats it.
            store::events::announce_contradiction(&self.pool, look.job, against).await?;
            metrics::counter!(waybill_telemetry::metric::CONTRADICTIONS).increment(1);
            tracing::error!(job = %look.job, attempt = %look.attempt, against, "evidence contradicts the record; someone must review it (waybill job explain) and correct the record if it is wrong (waybill job correct)");
        }
        if against.is_none() && (inspection.attempt.status == Status::Failed || inspection.left_a_link()) {
            self.clear_up(look, inspection, &self.run()).await;
        }
        // Only a look that could read the answers ends the wait for one.
        let unread = inspection.observation.unread.is_some();
        let awaited = inspection.acknowledgment_period.is_some()
            && inspection.facts.is_some_and(|facts| facts.acceptance == Acceptance::None);
        let next = if look.last && !(unread && awaited) { NextLook::Never } else { NextLook::After(self.wait(look)) };
        store::finish_look(&self.pool, look, inspection.seen().as_ref(), next).await?;
        Ok(if against.is_some() { LookResult::Contradicted } else { LookResult::Quiet })
    }

    /// Appends what was seen where it is not what the last look saw.
    async fn append_if_new(
        &self,
        look: &DueLook,
        inspection: &Inspection,
        run: &str,
        against: Option<&str>,
    ) -> Result<bool, StoreError> {
        if inspection.seen() == look.last_found {
            return Ok(false);
        }
        let mut observation = inspection.observation.clone();
        observation.differences.extend(against.map(ToOwned::to_owned));
        for why in observation.unread.iter().chain(&observation.not_understood) {
            tracing::warn!(job = %look.job, attempt = %look.attempt, why, "the partner's answer files could not be read or understood");
        }
        for said in observation.acknowledgments.iter().filter(|said| said.says != "accepted") {
            tracing::warn!(job = %look.job, attempt = %look.attempt, answer = said.name, says = said.says, "the partner did not accept the file; `waybill job explain` says what to do");
        }
        for difference in &observation.differences {
            tracing::warn!(job = %look.job, attempt = %look.attempt, difference, "a look found something other than what was reported or recorded");
        }
        let evidence = Evidence::Observation(observation);
        Ok(store::append_evidence(&self.pool, look.job, look.attempt, run, &evidence).await?.is_written())
    }

    async fn put_off(&self, look: &DueLook, inspection: &Inspection, wait: Duration) -> Result<(), StoreError> {
        store::finish_look(&self.pool, look, inspection.seen().as_ref(), NextLook::After(wait)).await?;
        Ok(())
    }

    fn wait(&self, look: &DueLook) -> Duration {
        let ReconcilerSettings { first_wait, longest_wait, .. } = self.settings;
        growing_delay(look.looks.saturating_add(1), first_wait, longest_wait)
    }

    /// Unique to a look, since it proves a write whose answer was lost.
    fn run(&self) -> String {
        format!("reconciler {} {}", self.settings.owner, Uuid::new_v4().simple())
    }
}

/// By the verdict's rules: from the absence of the fence alone, or from all that is on record and was seen.
fn conclude(inspection: &Inspection) -> Conclusion {
    match &inspection.facts {
        Some(facts) => after_removal(facts, inspection.removal),
        None => without_fence(Lost {
            lost: true,
            fenced: inspection.attempt.fenced,
            database_unchanged: inspection.attempt.fences_known,
        }),
    }
}
