//! The reconciler checks the partner's server until evidence settles a delivery with an unknown outcome. It also
//! watches for late acknowledgments.
//!
//! The code calls such a check a "look", and each due one is a row of `looks`. Its reconciliation lease lets only one
//! reconciler at a time work on an attempt. An observation is recorded only if it differs from the last one.
//!
//! The reconciler settles an outcome once, and only by the verdict's rules. An attempt that lost its job before the
//! publish fence cannot have published, which is enough to settle it. But if an API has given its upload an id, that
//! API is asked about the upload first. If a publish got no reply, the reconciler may remove the temporary file,
//! provided that the contract and the rules allow it.
//!
//! Checks of a Completed or Failed job go on for the contract's acknowledgment period. A contradiction is recorded and
//! raises an alert, but only a person can correct the outcome.

use std::error::Error as _;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_attempt::{remove_temporary, remove_unless_published};
use waybill_rules::api::UncommittedUpload;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::evidence::Evidence;
use waybill_rules::job::facts::Found;
use waybill_rules::job::status::Status;
use waybill_rules::job::verdict::{
    Conclusion, NotDeliveredProof, REAPPEARED, RemovalPermission, UnfencedFacts, WhyUnknown, after_removal,
    without_fence, worth_removing,
};
use waybill_rules::policy::growing_delay;
use waybill_store::{self as store, DueLook, NextLook, Pool, Reconciliation, StoreError, Write};

use super::against_record::has_new_objection;
use super::ground::ground;
use super::inspection::{Inspection, Inspector, NoInspection};

/// How many checks run at once.
const AT_ONCE: usize = 4;
/// How many of those checks may be at one partner, so that a slow partner does not delay the others.
const AT_ONE_PARTNER: usize = 2;

/// How often the database is polled for due checks while others are under way.
const POLL_DURING_CHECKS: Duration = Duration::from_secs(5);

/// The shortest wait for the next check after a removal, even if the contract has no `settle` time.
const AFTER_REMOVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReconcilerSettings {
    /// The host's name, which is recorded with each check.
    pub owner: String,
    /// The length of the reconciliation lease.
    pub lease: Duration,
    /// The wait after the first check. It doubles with each further one.
    pub first_wait: Duration,
    pub longest_wait: Duration,
}

/// The reconciler duty. Its pool must use the reconciler's database role.
pub struct Reconciler {
    pool: Pool,
    inspector: Inspector,
    settings: ReconcilerSettings,
    stop: CancellationToken,
}

/// The result of one check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum LookResult {
    /// The outcome was settled by this check.
    Reconciled(Status),
    /// The outcome is still unknown.
    Open,
    /// The reconciler tried to remove the temporary file. The next check draws the conclusion.
    Removed,
    /// The check contradicts the recorded outcome.
    Contradicted,
    /// The check found nothing against the recorded outcome.
    Quiet,
    /// This host could not make the check, or there is nothing left to check.
    NotOurs,
    /// The database refused a statement, or the stored attempt was unreadable. The check is tried again when its lease
    /// expires.
    Failed,
}

impl Reconciler {
    pub fn new(pool: Pool, inspector: Inspector, settings: ReconcilerSettings) -> Self {
        Self { pool, inspector, settings, stop: CancellationToken::new() }
    }

    /// Begins no further check once `stop` is canceled.
    #[must_use]
    pub fn until(self, stop: CancellationToken) -> Self {
        Self { stop, ..self }
    }

    /// Makes checks until none is due and none is under way.
    pub async fn run_once(&self) -> Result<Vec<LookResult>, StoreError> {
        let (mut results, mut failed) = (Vec::new(), None);
        let (mut under_way, mut partners) = (FuturesUnordered::new(), Vec::new());
        loop {
            // After a failure of the database, the checks under way are finished, but no new one begins.
            while failed.is_none() && !self.stop.is_cancelled() && under_way.len() < AT_ONCE {
                match self.claim(&partners).await {
                    Ok(Some((look, partner))) => {
                        partners.extend(partner.clone());
                        under_way.push(async move {
                            let result = if partner.is_some() {
                                Box::pin(self.look(&look)).await
                            } else {
                                self.settle_from_row(&look).await
                            };
                            (look, partner, result)
                        });
                    }
                    Ok(None) => break,
                    Err(error) => failed = Some(error),
                }
            }
            let (look, partner, result) = match tokio::time::timeout(POLL_DURING_CHECKS, under_way.next()).await {
                Ok(Some(done)) => done,
                Ok(None) => {
                    self.inspector.close_sessions().await;
                    return failed.map_or(Ok(results), Err);
                }
                Err(_) => continue,
            };
            if let Some(ended) = partners.iter().position(|one| Some(one) == partner.as_ref()) {
                partners.swap_remove(ended);
            }
            match result {
                Ok(result) => results.push(result),
                Err(error @ (StoreError::NeverSent { .. } | StoreError::MaybeCommitted { .. })) => failed = Some(error),
                // One unreadable attempt must not prevent the other checks.
                Err(error @ (StoreError::Answered { .. } | StoreError::Unreadable { .. })) => {
                    tracing::error!(job = %look.job, attempt = %look.attempt, %error, source = error.source().map(tracing::field::display),
                        "a check of the partner's server failed; trying again");
                    results.push(LookResult::Failed);
                }
            }
        }
    }

    /// Claims the next due check. It comes with its partner's name, or with `None` if this host cannot connect to that
    /// partner now. `under_way` holds the partner of each running check.
    async fn claim(&self, under_way: &[String]) -> Result<Option<(DueLook, Option<String>)>, StoreError> {
        // The destinations are read anew each time, because bundles can change during a long run.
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
        let masks = store::piece_content::Masks::read(&self.pool, &[look.job]).await?;
        let _log_mask = waybill_telemetry::masking::LogMask::new(move |entry| masks.apply(entry));
        // The check must end before its reconciliation lease does.
        let within = self.settings.lease / 4 * 3;
        let inspection =
            match self.inspector.inspect(&self.pool, JobId(look.job), AttemptId(look.attempt), within).await? {
                Ok(inspection) => inspection,
                // The bundle was removed after the check was claimed, or deliveries use all of the server's sessions.
                Err(NoInspection::NotServed | NoInspection::NoFreeSession) => return self.settle_from_row(look).await,
                Err(NoInspection::NeverAuthorized) => {
                    store::finish_look(&self.pool, look, None, NextLook::Never).await?;
                    return Ok(LookResult::NotOurs);
                }
            };
        let result = match inspection.attempt.status {
            Status::OutcomeUnknown => self.try_to_settle(look, &inspection).await,
            Status::Completed | Status::Failed => self.check_recorded_outcome(look, &inspection).await,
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
        self.inspector.finish(inspection).await;
        result
    }

    /// Handles a due check without connecting to the partner. An attempt that never passed the publish fence is settled
    /// by its row alone, unless an API has to be asked about its upload. Any other check is postponed, because the
    /// bundle may return or another host may have it.
    async fn settle_from_row(&self, look: &DueLook) -> Result<LookResult, StoreError> {
        if store::answers::api_results::ids_of(&self.pool, look.job).await?.is_empty()
            && let Some(status) =
                self.reconcile(look, None, &self.unique_run_name(), store::ReconciledOutcome::NeverFenced).await?
        {
            return Ok(LookResult::Reconciled(status));
        }
        store::finish_look(&self.pool, look, look.last_found.as_ref(), NextLook::After(self.next_wait(look))).await?;
        Ok(LookResult::NotOurs)
    }

    async fn try_to_settle(&self, look: &DueLook, inspection: &Inspection) -> Result<LookResult, StoreError> {
        let run = self.unique_run_name();
        self.append_if_new(look, inspection, &run, None).await?;
        let conclusion = conclude(inspection);
        let settled = match conclusion {
            Conclusion::Completed(proof) => {
                let conclusion = store::ReconciledOutcome::Completed(ground(proof, inspection));
                self.reconcile(look, Some(inspection), &run, conclusion).await?
            }
            Conclusion::NotDelivered(NotDeliveredProof::NoFence) => {
                if let Some(Found::Present(_)) = inspection.observation.look.as_ref().map(|look| &look.found) {
                    tracing::warn!(job = %look.job, attempt = %look.attempt, name = inspection.expected.name, "a file that is not ours has the final name of an attempt that never published");
                }
                self.reconcile(look, Some(inspection), &run, store::ReconciledOutcome::NeverFenced).await?
            }
            Conclusion::NotDelivered(
                NotDeliveredProof::NeverSent
                | NotDeliveredProof::RefusedAndUnchanged
                | NotDeliveredProof::TemporaryRemoved,
            ) => self.reconcile(look, Some(inspection), &run, store::ReconciledOutcome::NotDelivered).await?,
            Conclusion::Unknown(_) => None,
        };
        if let Some(status) = settled {
            if matches!(conclusion, Conclusion::NotDelivered(_)) || inspection.has_leftover_link() {
                self.remove_leftover(look, inspection, &run).await;
            }
            return Ok(LookResult::Reconciled(status));
        }
        if matches!(conclusion, Conclusion::Unknown(_)) && self.remove_to_settle(look, inspection, &run).await? {
            let settle = inspection.contract.settle.unwrap_or_default();
            self.postpone(look, inspection, settle.max(AFTER_REMOVAL)).await?;
            return Ok(LookResult::Removed);
        }
        self.postpone(look, inspection, self.next_wait(look)).await?;
        Ok(LookResult::Open)
    }

    /// Records the settled outcome. Returns the job's new state, or `None` if the store refused it.
    async fn reconcile(
        &self,
        look: &DueLook,
        inspection: Option<&Inspection>,
        run: &str,
        conclusion: store::ReconciledOutcome,
    ) -> Result<Option<Status>, StoreError> {
        let concluded = inspection.map_or(Conclusion::NotDelivered(NotDeliveredProof::NoFence), conclude);
        let reconciliation = Reconciliation {
            job: look.job,
            attempt: look.attempt,
            conclusion,
            proof: serde_json::json!({
                "conclusion": concluded.code(),
                "sentence": concluded.sentence(),
                "observation": inspection.and_then(Inspection::host_observation),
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
                tracing::info!(job = %look.job, attempt = %look.attempt, status = %found.status, held = !found.history_known, "not \
                    reconciled: the job was settled elsewhere or is paused by recovery mode, or the evidence no \
                    longer applies");
                Ok(None)
            }
            Write::Absent => Ok(None),
        }
    }

    /// Removes the temporary file, so that a delayed publish can no longer succeed. Returns true if it tried, whatever
    /// the server replied.
    async fn remove_to_settle(&self, look: &DueLook, inspection: &Inspection, run: &str) -> Result<bool, StoreError> {
        let (Some(facts), Some(temporary), Some(session)) =
            (&inspection.facts, &inspection.temporary, &inspection.session)
        else {
            return Ok(false);
        };
        let contract = &inspection.contract;
        let permission = RemovalPermission {
            may_remove_temporaries: contract.may_remove_temporaries,
            one_name_space: contract.one_name_space,
        };
        if !worth_removing(facts, permission) {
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
        let appended =
            store::append_evidence(&self.pool, JobId(look.job), AttemptId(look.attempt), run, &evidence).await?;
        if !appended.is_written() {
            tracing::error!(job = %look.job, attempt = %look.attempt, "the answer to a removal could not be recorded, so the absence of that temporary file proves nothing");
        }
        Ok(true)
    }

    /// Removes the temporary file of an attempt whose outcome is recorded. If its worker is still running, the publish
    /// fence stops it.
    async fn remove_leftover(&self, look: &DueLook, inspection: &Inspection, run: &str) {
        let found = inspection.observation.temporary.as_ref().map(|look| &look.found);
        let (Some(temporary), Some(session), Some(Found::Present(_)), true) =
            (&inspection.temporary, &inspection.session, found, inspection.contract.may_remove_temporaries)
        else {
            return;
        };
        let answer = remove_temporary(session, temporary).await;
        tracing::info!(job = %look.job, attempt = %look.attempt, temporary, ?answer, "removal of the temporary file of a settled attempt");
        let evidence = Evidence::RemovalAnswered { temporary: temporary.clone(), answer };
        let appended =
            store::append_evidence(&self.pool, JobId(look.job), AttemptId(look.attempt), run, &evidence).await;
        if !appended.as_ref().is_ok_and(Write::is_written) {
            tracing::error!(job = %look.job, attempt = %look.attempt, error = appended.err().map(tracing::field::display), "the removal of the temporary file could not be recorded");
        }
    }

    /// Handles a check of a Completed or Failed job. A contradiction is recorded and raises an alert.
    async fn check_recorded_outcome(&self, look: &DueLook, inspection: &Inspection) -> Result<LookResult, StoreError> {
        // Once the observation is recorded, the file no longer counts as reappeared. So this comes first, and a crash in
        // between only repeats it.
        let is_withdrawn = inspection.has_file_reappeared()
            && store::events::heed_reappeared_file(&self.pool, look.job, REAPPEARED).await?;
        if is_withdrawn {
            alert(look, REAPPEARED);
        }
        let against = inspection.against_record.map(|found| found.why).or(is_withdrawn.then_some(REAPPEARED));
        let new = self.append_if_new(look, inspection, &self.unique_run_name(), against).await?;
        // When a partner cleans up their folder, a check finds something different. That must not reopen a dispute that
        // a person has already resolved.
        let is_news = has_new_objection(&inspection.attempt, &inspection.observation);
        let judged = (look.job, inspection.attempt.status);
        // The alert comes before the check is finished, so that a crash in between repeats it rather than losing it.
        if let Some(found) = inspection.against_record.filter(|_| new)
            && store::events::announce_contradiction(&self.pool, judged, found.why, found.is_refusal, is_news).await?
        {
            alert(look, found.why);
        }
        if against.is_none() && (inspection.attempt.status == Status::Failed || inspection.has_leftover_link()) {
            self.remove_leftover(look, inspection, &self.unique_run_name()).await;
        }
        // The wait for an acknowledgment ends only with a check that could read the acknowledgments.
        let unread = inspection.observation.unread.is_some();
        let awaited = inspection.awaits_acknowledgment();
        let next =
            if look.last && !(unread && awaited) { NextLook::Never } else { NextLook::After(self.next_wait(look)) };
        store::finish_look(&self.pool, look, inspection.host_observation().as_ref(), next).await?;
        Ok(if against.is_some() { LookResult::Contradicted } else { LookResult::Quiet })
    }

    /// Records the observation if it differs from that of the previous check. Returns true if it was recorded.
    async fn append_if_new(
        &self,
        look: &DueLook,
        inspection: &Inspection,
        run: &str,
        against: Option<&str>,
    ) -> Result<bool, StoreError> {
        if inspection.host_observation() == look.last_found {
            return Ok(false);
        }
        let mut observation = inspection.observation.clone();
        observation.differences.extend(against.map(ToOwned::to_owned));
        for why in observation.unread.iter().chain(&observation.not_understood) {
            tracing::warn!(job = %look.job, attempt = %look.attempt, why, "the partner's answer files could not be read or understood");
        }
        for said in observation.acknowledgments.iter().filter(|said| !said.proves_arrival()) {
            tracing::warn!(job = %look.job, attempt = %look.attempt, answer = said.name, says = said.says, "the partner did not accept the file; `waybill job explain` says what to do");
        }
        for difference in &observation.differences {
            tracing::warn!(job = %look.job, attempt = %look.attempt, difference,
                "a check found something other than what was reported or recorded");
        }
        let evidence = Evidence::Observation(observation);
        Ok(store::append_evidence(&self.pool, JobId(look.job), AttemptId(look.attempt), run, &evidence)
            .await?
            .is_written())
    }

    async fn postpone(&self, look: &DueLook, inspection: &Inspection, wait: Duration) -> Result<(), StoreError> {
        store::finish_look(&self.pool, look, inspection.host_observation().as_ref(), NextLook::After(wait)).await?;
        Ok(())
    }

    fn next_wait(&self, look: &DueLook) -> Duration {
        let ReconcilerSettings { first_wait, longest_wait, .. } = self.settings;
        growing_delay(look.looks.saturating_add(1), first_wait, longest_wait)
    }

    /// Returns a name that is unique to one check. If the database's reply is lost, the name shows whether a write took
    /// effect.
    fn unique_run_name(&self) -> String {
        format!("reconciler {} {}", self.settings.owner, Uuid::new_v4().simple())
    }
}

/// Applies the verdict's rules to the facts, or to the absence of a publish fence if there are none.
fn conclude(inspection: &Inspection) -> Conclusion {
    match (&inspection.facts, inspection.uncommitted_upload) {
        (Some(facts), _) => after_removal(facts, inspection.removal),
        (None, Some(UncommittedUpload::Taken)) => Conclusion::Unknown(WhyUnknown::TemporaryTaken),
        (None, Some(UncommittedUpload::Unclear)) => Conclusion::Unknown(WhyUnknown::LookFailed),
        (None, Some(UncommittedUpload::NotTaken) | None) => without_fence(UnfencedFacts {
            lost: true,
            fenced: inspection.attempt.fenced,
            database_unchanged: inspection.attempt.fences_known,
        }),
    }
}

fn alert(look: &DueLook, against: &str) {
    metrics::counter!(waybill_telemetry::metric::CONTRADICTIONS).increment(1);
    tracing::error!(job = %look.job, attempt = %look.attempt, against, "evidence contradicts the recorded outcome; \
        someone must review it (waybill job explain) and correct the outcome if it is wrong (waybill job settle)");
}
