//! Crash recovery takes over the jobs of attempts whose lease has expired. It is unrelated to recovery mode, which
//! follows a database restore.
//!
//! Each takeover is one statement that checks all its conditions again, so a late renewal prevents it. Before the
//! authorization to send (cutoff 2), the job returns to the queue, or ends if it was asked to stop or has no attempts
//! left. After the publish fence recovery first checks the partner's server (a "look" in the code), without writing.
//! After cutoff 2 it records Completed on evidence and `OutcomeUnknown` otherwise, never Failed. Takeovers that need no
//! check do not wait for those that do, so a slow partner delays no other partner's jobs.
//!
//! No worker can renew while the database is unavailable, so after an outage recovery waits for one lease before it
//! takes anything over. A takeover does not promise that the attempt has stopped running, only that it has lost its
//! job.

use std::collections::{BTreeMap, HashSet};
use std::error::Error as _;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::evidence::Evidence;
use waybill_rules::job::verdict::{Conclusion, conclude};
use waybill_store::take_over::{self, Resolution, Resolve, TakeOver};
use waybill_store::{self as store, AttemptStage, ExpiredAfter, ExpiredAttempt, Pool, StoreError, TakeOverKind, Write};

use super::ground::ground;
use super::inspection::{Inspector, NoInspection};

/// How many expired attempts one statement reads.
const PAGE: u16 = 100;

/// How many takeovers run at once.
const AT_ONCE: usize = 4;

/// How long one check of the partner's server may take. The reconciler allows more time for its own.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the takeovers that need no check are repeated while checks are under way.
const POLL_DURING_CHECKS: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoverySettings {
    /// The host's name, which is recorded with each takeover.
    pub owner: String,
    /// How many attempts a job gets before it fails.
    pub max_attempts: i32,
    /// The length of the workers' lease, which is also the wait after an outage of the database.
    pub lease: Duration,
    /// How long after an unknown outcome the reconciler's first check is due.
    pub look_after: Duration,
}

/// The recovery duty. Its pool must use recovery's database role.
pub struct Recovery {
    pool: Pool,
    inspector: Inspector,
    settings: RecoverySettings,
    available_since: Mutex<Option<Instant>>,
}

/// The destinations whose server did not reply in this run. Checks of their other attempts are left to the reconciler,
/// so that they delay no other takeover.
type UnresponsiveDestinations = Mutex<HashSet<Uuid>>;

/// What one run did.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RecoverySummary {
    /// How many jobs were taken over, by what became of them.
    pub taken_over: BTreeMap<&'static str, u32>,
    /// How many expired attempts were not taken over. They renewed or ended meanwhile, another host was faster or is
    /// able to check their server, or recovery mode has paused their job.
    pub left: u32,
    /// How many takeovers failed because the database refused them or a row was unreadable. Each is logged, and the run
    /// goes on.
    pub failed: u32,
    /// The run ended early, because the database has been available for less than one lease.
    pub waiting: bool,
}

impl RecoverySummary {
    fn add(&mut self, other: Self) {
        for (case, count) in other.taken_over {
            *self.taken_over.entry(case).or_default() += count;
        }
        self.left += other.left;
        self.failed += other.failed;
        self.waiting |= other.waiting;
    }
}

impl Recovery {
    pub fn new(pool: Pool, inspector: Inspector, settings: RecoverySettings) -> Self {
        Self { pool, inspector, settings, available_since: Mutex::new(None) }
    }

    /// Takes over every attempt whose lease has expired.
    pub async fn run_once(&self) -> Result<RecoverySummary, StoreError> {
        let result = self.take_over_expired().await;
        if let Err(StoreError::NeverSent { .. } | StoreError::MaybeCommitted { .. }) = &result {
            *self.available_since() = None;
        }
        result
    }

    /// Does the takeovers that need no check of the partner's server first, and repeats them for as long as the others
    /// take.
    async fn take_over_expired(&self) -> Result<RecoverySummary, StoreError> {
        let unresponsive = UnresponsiveDestinations::default();
        let mut recovered = self.take_over_pages(false, &unresponsive).await?;
        if recovered.waiting {
            return Ok(recovered);
        }
        let mut looks = std::pin::pin!(self.take_over_pages(true, &unresponsive));
        loop {
            let Ok(looked) = tokio::time::timeout(POLL_DURING_CHECKS, &mut looks).await else {
                recovered.add(self.take_over_pages(false, &unresponsive).await?);
                continue;
            };
            recovered.add(looked?);
            return Ok(recovered);
        }
    }

    /// Takes over either the expired attempts that need a check of the partner's server, or those that need none.
    async fn take_over_pages(
        &self,
        with_look: bool,
        unresponsive: &UnresponsiveDestinations,
    ) -> Result<RecoverySummary, StoreError> {
        let (mut recovered, mut after) = (RecoverySummary::default(), None);
        loop {
            let Some(page) = self.expired_page(after).await? else {
                recovered.waiting = true;
                return Ok(recovered);
            };
            let Some(last) = page.last() else { return Ok(recovered) };
            after = Some(last.place());
            let takeovers: Vec<_> = page
                .iter()
                .filter(|expired| needs_look(expired) == with_look)
                .map(|expired| async {
                    (expired.case(self.settings.max_attempts), self.take_over(expired, unresponsive).await)
                })
                .collect();
            let mut takeovers = futures::stream::iter(takeovers).buffer_unordered(AT_ONCE);
            while let Some((case, result)) = takeovers.next().await {
                match result {
                    Ok(true) => *recovered.taken_over.entry(case_name(case)).or_default() += 1,
                    Ok(false) => recovered.left += 1,
                    Err(error @ (StoreError::NeverSent { .. } | StoreError::MaybeCommitted { .. })) => {
                        return Err(error);
                    }
                    Err(error @ (StoreError::Answered { .. } | StoreError::Unreadable { .. })) => {
                        tracing::error!(case = case_name(case), %error, source = error.source().map(tracing::field::display), "an attempt that stopped responding could not be taken over");
                        recovered.failed += 1;
                    }
                }
            }
        }
    }

    /// Reads a page of expired attempts. Returns `None` if the database has been available for less than one lease.
    async fn expired_page(&self, after: Option<ExpiredAfter>) -> Result<Option<Vec<ExpiredAttempt>>, StoreError> {
        let asked = Instant::now();
        let page = store::find_expired(&self.pool, after, PAGE).await?;
        let mut since = self.available_since();
        if asked.elapsed() >= self.settings.lease / 2 {
            // A database that stalled for this long counts as an outage, because no worker could renew either.
            *since = None;
        }
        let since = *since.get_or_insert_with(Instant::now);
        Ok((since.elapsed() >= self.settings.lease).then_some(page))
    }

    fn available_since(&self) -> std::sync::MutexGuard<'_, Option<Instant>> {
        self.available_since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns true if this run took the job over.
    async fn take_over(
        &self,
        expired: &ExpiredAttempt,
        unresponsive: &UnresponsiveDestinations,
    ) -> Result<bool, StoreError> {
        if !expired.history_known {
            tracing::debug!(job = %expired.job, attempt = %expired.attempt, "an attempt that stopped responding is left as it is: the database may have lost commits, and someone must state what was lost (waybill database accept)");
            return Ok(false);
        }
        if needs_look(expired) && self.is_for_another_host(expired.destination).await? {
            return Ok(false);
        }
        let by = TakeOver { job: expired.job, attempt: expired.attempt, run: self.unique_run_name() };
        let max_attempts = self.settings.max_attempts;
        let case = expired.case(max_attempts);
        let write = match case {
            TakeOverKind::Requeue => take_over::requeue(&self.pool, by, max_attempts).await?,
            TakeOverKind::Stop => take_over::stop(&self.pool, by).await?,
            TakeOverKind::Exhaust => take_over::exhaust(&self.pool, by, max_attempts).await?,
            TakeOverKind::Resolve => self.resolve(expired, by, unresponsive).await?,
        };
        match &write {
            Write::Written(()) => {
                metrics::counter!(waybill_telemetry::metric::TAKEOVERS).increment(1);
                tracing::info!(job = %expired.job, attempt = %expired.attempt, worker = expired.worker, case = case_name(case), "taken over");
            }
            Write::Refused(found) => {
                tracing::debug!(job = %expired.job, attempt = %expired.attempt, status = %found.status, "not taken over: it has changed in the meantime");
            }
            Write::Absent => {}
        }
        Ok(write.is_written())
    }

    /// Returns true if this host does not serve the destination, and another host that runs recovery does.
    async fn is_for_another_host(&self, destination: Uuid) -> Result<bool, StoreError> {
        if self.inspector.destinations().iter().any(|(served, _)| *served == destination) {
            return Ok(false);
        }
        let hosts = store::hosts::list(&self.pool).await?;
        Ok(hosts.iter().any(|host| host.runs(store::hosts::HostRole::Upkeep) && host.serves.contains(&destination)))
    }

    async fn resolve(
        &self,
        expired: &ExpiredAttempt,
        by: TakeOver,
        unresponsive: &UnresponsiveDestinations,
    ) -> Result<Write<()>, StoreError> {
        let unresponsive = || unresponsive.lock().unwrap_or_else(PoisonError::into_inner);
        let why_no_look = if !needs_look(expired) {
            // The attempt cannot have published, so there is nothing to look for.
            Some("the attempt never had permission to publish")
        } else if store::halted_destinations(&self.pool).await?.contains(&expired.destination) {
            Some("its destination is disabled or needs attention")
        } else if unresponsive().contains(&expired.destination) {
            Some("its partner's server did not answer a moment ago")
        } else {
            None
        };
        let inspection = match why_no_look {
            Some(why) => Err(why),
            None => self
                .inspector
                .inspect(&self.pool, JobId(expired.job), AttemptId(expired.attempt), CHECK_TIMEOUT)
                .await?
                .map_err(|why| match why {
                    NoInspection::NotServed => {
                        "this host does not serve its destination, and no running host reports that it does"
                    }
                    NoInspection::NoFreeSession => "all sessions that its server allows were in use",
                    NoInspection::NeverAuthorized => "its authorization was not recorded",
                }),
        };
        let inspection = match inspection {
            Ok(inspection) => inspection,
            Err(why) => {
                return self.record(by, Resolution::OutcomeUnknown, serde_json::json!({ "why": why }), None).await;
            }
        };
        if !inspection.server_replied() {
            unresponsive().insert(expired.destination);
        }
        let conclusion = inspection.facts.as_ref().map(conclude);
        let proof = serde_json::json!({
            "conclusion": conclusion.map(Conclusion::code),
            "sentence": conclusion.map(Conclusion::sentence),
            "observation": inspection.host_observation(),
        });
        // The evidence is recorded first, so that the reconciler can use it if the takeover does not settle the
        // outcome.
        let observed = Evidence::Observation(inspection.observation.clone());
        let appended =
            store::append_evidence(&self.pool, JobId(by.job), AttemptId(by.attempt), &by.run, &observed).await?;
        let resolution = match conclusion {
            // If the plugin's call failed, the outcome is left to the reconciler, which has more time.
            Some(Conclusion::Completed(proof)) if appended.is_written() && inspection.observation.call.is_none() => {
                Resolution::Completed(ground(proof, &inspection))
            }
            Some(Conclusion::Completed(_) | Conclusion::NotDelivered(_) | Conclusion::Unknown(_)) | None => {
                Resolution::OutcomeUnknown
            }
        };
        // Recovery only reads at the partner. A period of zero schedules one later check, which removes the leftover
        // link.
        let clean_up = matches!(resolution, Resolution::Completed(_)) && inspection.has_leftover_link();
        let within = inspection.acknowledgment_period.or(clean_up.then_some(Duration::ZERO));
        self.inspector.finish(inspection).await;
        let write = self.record(by.clone(), resolution, proof.clone(), within).await?;
        match (&write, resolution) {
            // Another attempt of the key has made the evidence ambiguous, so the outcome is unknown after all.
            (Write::Refused(_), Resolution::Completed(_)) => {
                self.record(by, Resolution::OutcomeUnknown, proof, within).await
            }
            (Write::Written(()) | Write::Refused(_) | Write::Absent, _) => Ok(write),
        }
    }

    async fn record(
        &self,
        take_over: TakeOver,
        resolution: Resolution,
        proof: serde_json::Value,
        acknowledgment_within: Option<Duration>,
    ) -> Result<Write<()>, StoreError> {
        let look_after = self.settings.look_after;
        take_over::resolve(&self.pool, Resolve { take_over, resolution, proof, look_after, acknowledgment_within })
            .await
    }

    /// Returns a name that is unique to one takeover. If the database's reply is lost, the name shows whether the write
    /// took effect.
    fn unique_run_name(&self) -> String {
        format!("recovery {} {}", self.settings.owner, Uuid::new_v4().simple())
    }
}

/// Returns true if the attempt passed the publish fence, after which only the partner's server can show what happened.
const fn needs_look(expired: &ExpiredAttempt) -> bool {
    matches!(expired.standing, AttemptStage::Delivering { publish_intended: true })
}

const fn case_name(case: TakeOverKind) -> &'static str {
    match case {
        TakeOverKind::Requeue => "requeued",
        TakeOverKind::Stop => "stopped",
        TakeOverKind::Exhaust => "exhausted",
        TakeOverKind::Resolve => "resolved",
    }
}
