//! A worker receives wake-ups, asks policy, claims jobs, and runs several attempts at once.
//!
//! A wake-up is the broker's message that a job may be ready. It is deleted (the broker's `settle`) once its job is
//! claimed or no longer queued. It is handed back with a delay if policy defers the job. If the database fails, it is
//! left alone and the broker delivers it again.

mod claim;
mod taken_name;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument;
use uuid::Uuid;
use waybill_attempt::{self as attempt, AttemptContext, LastWrite, SharedResources, StopReason, StopSignal};
use waybill_broker::{Receiver, Subscription, Wakeup};
use waybill_plugin::{Registry, ServedDestination};
use waybill_rules::ids::{AttemptId, DestinationId, JobId};
use waybill_rules::job::model::ClaimedJob;
use waybill_rules::job::remedy::Remedy;
use waybill_rules::job::status::Status;
use waybill_rules::policy::{self, Decision, DestinationRules, PolicyInput};
use waybill_rules::refusal::old_dates;
use waybill_store::{self as store, PolicyFacts, Pool, SessionSlot, Write};
use waybill_telemetry::log::error_chain;
use waybill_telemetry::trace;
use waybill_uploads::Uploads;

use super::admission;
use super::fair_share::FairShare;
use super::health::DestinationHealth;
use super::host_choice::{self, HostChoice};
use super::lease_keeper::LeaseKeeper;
use super::limited_sessions::{IdleSlot, LimitedSessions};
use super::probe::probe;
use super::record::JobRecord;
use super::retry_settings::RetrySettings;
use super::slots::WorkerSlots;
use super::stop_watcher::StopWatcher;
use crate::polls::{renewals, stop_requests};

/// The dependencies and settings of a worker.
pub struct WorkerParts {
    /// The name that is recorded with each lease. It must be unique to the process.
    pub name: String,
    pub pool: Pool,
    /// A separate pool for the lease keeper, so that a burst of other statements never delays a renewal.
    pub keeper_pool: Pool,
    pub receiver: Receiver,
    /// How often the broker is polled when no notification arrives.
    pub poll: Duration,
    /// The bundles that this host serves. They change while the worker runs.
    pub registry: Registry,
    pub resources: SharedResources,
    pub uploads: Uploads,
    pub lease: Duration,
    pub renew_every: Duration,
    /// How often the database is polled for stop requests.
    pub watch_stop_every: Duration,
    pub concurrency: usize,
    pub retries: RetrySettings,
}

/// Runs attempts until it is told to end.
pub struct Worker {
    handler: Arc<WakeupHandler>,
    slots: WorkerSlots,
    attempts: TaskTracker,
    poll: Duration,
}

/// The part of a worker that the tasks of its attempts share.
struct WakeupHandler {
    uploads: Uploads,
    name: String,
    pool: Pool,
    receiver: Receiver,
    registry: Registry,
    resources: SharedResources,
    lease: Duration,
    keeper: LeaseKeeper,
    watcher: StopWatcher,
    health: DestinationHealth,
    fair_share: Arc<FairShare>,
    limited_sessions: LimitedSessions,
    /// The last poll skipped a destination, so the worker polls again when an attempt ends.
    skipped_a_destination: AtomicBool,
    retries: RetrySettings,
    /// Ends the attempts that have not passed cutoff 2. The others go on for the grace period.
    shutdown: CancellationToken,
}

/// How long to defer a job whose claim was refused although policy allowed it.
const RETRY_CLAIM_AFTER: Duration = Duration::from_mins(1);
/// Policy evaluates a deferred job again after this time at the latest, since the rules may have changed.
const LONGEST_DEFERRAL: Duration = Duration::from_mins(30);
/// How long a job waits if its destination is still unreachable, another job is probing it, or the spool is unusable.
const RETRY_PROBE_AFTER: Duration = Duration::from_secs(15);

impl Worker {
    pub fn new(parts: WorkerParts) -> Self {
        let (attempts, shutdown) = (TaskTracker::new(), CancellationToken::new());
        let (sessions, fair_share) = (parts.resources.sessions.clone(), Arc::new(FairShare::new(parts.concurrency)));
        let handler = WakeupHandler {
            limited_sessions: LimitedSessions::new(
                sessions,
                Arc::clone(&fair_share),
                shutdown.clone(),
                attempts.clone(),
            ),
            uploads: parts.uploads,
            name: parts.name.clone(),
            skipped_a_destination: AtomicBool::new(false),
            watcher: StopWatcher::start(stop_requests(parts.pool.clone()), parts.watch_stop_every),
            health: DestinationHealth::new(parts.pool.clone(), parts.name, parts.resources.sessions.idle_time()),
            pool: parts.pool,
            receiver: parts.receiver,
            registry: parts.registry,
            resources: parts.resources,
            keeper: LeaseKeeper::start(renewals(parts.keeper_pool, parts.lease), parts.renew_every),
            lease: parts.lease,
            fair_share,
            retries: parts.retries,
            shutdown,
        };
        Self { handler: Arc::new(handler), slots: WorkerSlots::new(parts.concurrency), attempts, poll: parts.poll }
    }

    /// Does [`Worker::run`] in a task of its own. Dropping the returned set aborts that task.
    pub fn spawn(self, shutdown: CancellationToken, grace: Duration) -> JoinSet<bool> {
        JoinSet::from_iter([async move { self.run(shutdown, grace).await }])
    }

    /// Runs attempts until `shutdown`. It then returns the jobs that have not passed cutoff 2 to the queue, and waits
    /// at most `grace` for the others. Returns true if they all ended. Any that did not are left to recovery.
    pub async fn run(&self, shutdown: CancellationToken, grace: Duration) -> bool {
        let mut subscription = self.handler.receiver.clone().subscribe(self.poll);
        while let Some(received) = self.receive(&mut subscription, &shutdown).await {
            for (wakeup, permit) in received {
                let (handler, again) = (Arc::clone(&self.handler), subscription.again());
                let served = handler.registry.find(wakeup.destination);
                let share = served.map(|served| handler.fair_share.take(&served));
                self.attempts.spawn(async move {
                    Box::pin(handler.handle(wakeup)).await;
                    drop((share, permit));
                    if handler.skipped_a_destination.load(Ordering::Relaxed) {
                        again.notify_one();
                    }
                });
            }
        }
        self.handler.shutdown.cancel();
        self.attempts.close();
        let ended = tokio::time::timeout(grace, self.attempts.wait()).await.is_ok();
        self.handler.resources.sessions.close().await;
        ended
    }

    /// Receives at most one wake-up for each free slot. Returns `None` after `shutdown`.
    async fn receive(
        &self,
        subscription: &mut Subscription,
        shutdown: &CancellationToken,
    ) -> Option<Vec<(Wakeup, OwnedSemaphorePermit)>> {
        loop {
            let permits = tokio::select! {
                biased;
                () = shutdown.cancelled() => return None,
                permits = self.slots.gather() => permits,
            };
            let most = u32::try_from(permits.len().min(self.handler.largest_batch())).unwrap_or(u32::MAX);
            let received = tokio::select! {
                biased;
                () = shutdown.cancelled() => return None,
                received = subscription.next(|| self.handler.open_destinations(), most) => received,
            };
            match received {
                Ok(wakeups) if wakeups.is_empty() => {}
                Ok(wakeups) => return Some(wakeups.into_iter().zip(permits).collect()),
                Err(error) => {
                    tracing::warn!(error = error_chain(&error), "could not receive job notifications; trying again");
                    tokio::select! {
                        () = shutdown.cancelled() => return None,
                        () = tokio::time::sleep(Duration::from_secs(1)) => {}
                    }
                }
            }
        }
    }
}

impl WakeupHandler {
    /// Returns the destinations that may begin another attempt.
    fn open_destinations(&self) -> Vec<Uuid> {
        let left = self.fair_share.remaining(&self.registry.bundles());
        self.skipped_a_destination.store(left.iter().any(|(_, left)| *left == 0), Ordering::Relaxed);
        left.into_iter().filter(|(_, left)| *left > 0).map(|(destination, _)| destination).collect()
    }

    /// Returns the largest batch that every destination could take, since all its wake-ups may be for the same one.
    fn largest_batch(&self) -> usize {
        self.fair_share.remaining(&self.registry.bundles()).into_iter().map(|(_, left)| left.max(1)).min().unwrap_or(1)
    }

    async fn handle(&self, wakeup: Wakeup) {
        match self.try_to_claim(&wakeup).await {
            WakeupAction::Settle => self.settle(&wakeup).await,
            WakeupAction::HandBack(after) => {
                if !after.is_zero()
                    && let Err(error) = store::defer(&self.pool, wakeup.job, after).await
                {
                    tracing::debug!(job = %wakeup.job, error = error_chain(&error),
                        "this job may be checked again earlier than planned");
                }
                if let Err(error) = self.receiver.hand_back(&wakeup, after).await {
                    tracing::warn!(job = %wakeup.job, error = error_chain(&error),
                        "could not return a job notification to the queue; it will be redelivered automatically");
                }
            }
            WakeupAction::Leave => {}
            WakeupAction::Run { job, served, facts, slot } => {
                if wakeup.row_id().is_none() {
                    self.settle(&wakeup).await;
                }
                let span =
                    trace::continued(tracing::info_span!("attempt", job = %job.id), facts.trace_parent.as_deref());
                let last_write = self.run_attempt(*job, served, &facts).instrument(span).await;
                match slot {
                    Some(slot) if last_write == Some(LastWrite::Written(Status::Completed)) => {
                        self.limited_sessions.keep(facts.destination, IdleSlot { slot, since: Instant::now() }).await;
                    }
                    slot => self.release_session(facts.destination, slot).await,
                }
                let may_wake_others = facts.conditions.order.is_some()
                    || facts.conditions.set.is_some()
                    || facts.conditions.name_wait.is_some()
                    || last_write == Some(LastWrite::Written(Status::Queued));
                if may_wake_others && let Err(error) = store::hint_outbox(&self.pool).await {
                    tracing::debug!(%error, "the next job in the sequence or set will start slightly later");
                }
            }
        }
    }

    /// If the destination limits its sessions, this closes ours and frees its slot, which another host may need next.
    async fn release_session(&self, destination: Uuid, slot: Option<SessionSlot>) {
        if let Some(slot) = slot {
            self.limited_sessions.end(destination, slot).await;
        }
    }

    async fn settle(&self, wakeup: &Wakeup) {
        if let Err(error) = self.receiver.settle(wakeup).await {
            // The repeated wake-up will find the job claimed or ended, and do nothing.
            tracing::warn!(job = %wakeup.job, error = error_chain(&error),
                "the job notification was not acknowledged; it will be redelivered");
        }
    }

    /// Reads the job, asks policy, and claims the job if it may run.
    async fn try_to_claim(&self, wakeup: &Wakeup) -> WakeupAction {
        let rate = self.registry.find(wakeup.destination).and_then(|served| served.destination.rules.rate);
        let rate_period = rate.map(|rate| Duration::from_secs(rate.seconds.into()));
        let read = match store::policy_facts(&self.pool, wakeup.job, rate_period).await {
            Ok(Some(read)) if read.status == Status::Queued => read,
            Ok(_) => return WakeupAction::Settle,
            Err(error) => return self.leave(wakeup, &error),
        };
        // The attempt keeps this version of the bundle until it ends.
        let served = self.registry.find(read.destination);
        let own_rules = match host_choice::choose_host(&self.pool, wakeup.job, &read, served.as_ref()).await {
            Ok(HostChoice::Here(rules)) => rules,
            Ok(HostChoice::Elsewhere(after)) => return WakeupAction::HandBack(after),
            Err(error) => return self.leave(wakeup, &error),
        };
        let no_rules = DestinationRules::default();
        let mut facts = policy_input(&read, served.as_ref(), &no_rules);
        if let Some((destination, rules)) = facts.destination.as_mut().zip(own_rules.as_deref()) {
            destination.rules = rules;
        }
        let decision =
            match admission::decide(&self.pool, wakeup.job, &read, &facts, served.as_ref(), &self.registry).await {
                Ok(decision) => decision,
                Err(error) => return self.leave(wakeup, &error),
            };
        match decision {
            Decision::Reject(rejection) => {
                let document = serde_json::to_value(&rejection).unwrap_or_default();
                match store::reject(&self.pool, wakeup.job, read.version, document).await {
                    Ok(Write::Refused(found)) if found.status == Status::Queued && !found.history_known => {
                        defer_in_recovery_mode(wakeup)
                    }
                    Ok(written) => {
                        if written.is_written() {
                            tracing::info!(job = %wakeup.job, from = "Queued", to = "Rejected", code = rejection.code, why = rejection.sentence, "rejected by policy");
                        }
                        WakeupAction::Settle
                    }
                    Err(error) => self.leave(wakeup, &error),
                }
            }
            Decision::Later { after, code, sentence } => {
                tracing::debug!(job = %wakeup.job, ?after, code, sentence, "deferred by policy");
                WakeupAction::HandBack(after.min(LONGEST_DEFERRAL))
            }
            Decision::Allow => {
                let is_probe = policy::is_probe(&facts);
                let Some(served) = served else { return WakeupAction::HandBack(RETRY_CLAIM_AFTER) };
                // Without a spool the job is not claimed. It keeps its attempts, and another host may take it.
                if let Err(error) = self.resources.spool.check() {
                    tracing::error!(error = error_chain(&error), "this host takes no jobs until its spool can be used");
                    return WakeupAction::HandBack(RETRY_PROBE_AFTER);
                }
                if is_probe && !self.reserve_probe(DestinationId(read.destination), JobId(wakeup.job)).await {
                    return WakeupAction::HandBack(RETRY_PROBE_AFTER);
                }
                if read.pause.is_some() && !self.is_reachable_again(&served, wakeup.job, read.sessions_limited).await {
                    return WakeupAction::HandBack(RETRY_PROBE_AFTER);
                }
                if let Some(after) = self.wait_for_name(wakeup.job, &read, &served.destination).await {
                    return WakeupAction::HandBack(after);
                }
                self.claim(wakeup, read, served).await
            }
        }
    }

    /// Reserves the probe of an unreachable destination, which only one job at a time may make.
    async fn reserve_probe(&self, DestinationId(destination): DestinationId, job: JobId) -> bool {
        match store::take_probe(&self.pool, DestinationId(destination), job, self.lease).await {
            Ok(taken) => taken,
            Err(error) => {
                tracing::warn!(%destination, error = error_chain(&error), "could not reserve the test delivery to an unreachable destination");
                false
            }
        }
    }

    /// Probes an unreachable destination. This comes before the claim, so that a long outage uses up no job's attempts.
    async fn is_reachable_again(&self, served: &ServedDestination, job: Uuid, sessions_limited: bool) -> bool {
        let destination = &served.destination;
        self.limited_sessions.end_idle(destination.id).await;
        let slot = match SessionSlot::wait(&self.pool, destination.id, Duration::ZERO).await {
            Ok(Some(slot)) => sessions_limited.then_some(slot),
            Ok(None) => return false,
            Err(error) => {
                tracing::warn!(destination = %destination.id, error = error_chain(&error), "could not ask for a session");
                return false;
            }
        };
        let tried = tokio::select! {
            biased;
            () = self.shutdown.cancelled() => return false,
            tried = probe(&self.resources.sessions, &self.health, served, job) => tried,
        };
        self.release_session(destination.id, slot).await;
        match tried {
            Ok(()) => return true,
            Err((Remedy::Person, why)) => self.health.mark_needs_attention(destination.id, &why).await,
            Err((Remedy::Reachable | Remedy::AnotherAttempt, why)) => {
                tracing::info!(destination = %destination.id, why, "the destination still cannot be reached; its jobs wait");
                if !self.health.share_asked_wait(destination.id, &destination.account()).await {
                    self.health.mark_unreachable(DestinationId(destination.id), JobId(job)).await;
                }
            }
        }
        false
    }

    fn leave(&self, wakeup: &Wakeup, error: &store::StoreError) -> WakeupAction {
        tracing::warn!(job = %wakeup.job, worker = self.name, error = error_chain(error),
            "the job notification is left unacknowledged; it will be redelivered");
        WakeupAction::Leave
    }

    /// Runs the attempt, from the confirmed claim to its last write.
    async fn run_attempt(&self, job: ClaimedJob, served: ServedDestination, facts: &PolicyFacts) -> Option<LastWrite> {
        let ServedDestination { bundle, destination } = served;
        let (stop, began) = (StopSignal::new(), Instant::now());
        let lease = self.keeper.keep(JobId(job.id), AttemptId(job.attempt), stop.clone());
        let _watched = self.watcher.watch(job.attempt, stop.clone());
        let record: Arc<dyn attempt::AttemptRecord> = Arc::new(JobRecord {
            pool: self.pool.clone(),
            worker: self.name.clone(),
            job: job.id,
            attempt: job.attempt,
            attempt_count: job.attempt_count,
            original: job.replacement.as_ref().map(|replacement| replacement.original),
            old_dates: job.replacement.as_ref().and_then(|_| {
                let zone = destination.rules.time_zone.clone().unwrap_or_default();
                old_dates(job.created_at, &facts.conditions, &zone)
            }),
            destination: job.destination,
            checked: destination.digests.checked.clone(),
            account: destination.account(),
            contract: bundle.manifest.contract.clone(),
            retries: self.retries.clone(),
            lease,
            health: self.health.clone(),
            was_unreachable: facts.pause.is_some().into(),
            conditions: facts.conditions.clone(),
            uploads: self.uploads.clone(),
            keeping: facts.conditions.keeping.with(destination.version().keeping),
            encrypts: destination.encrypts(),
            too_small: std::sync::OnceLock::new(),
            needs_delay: false.into(),
            period_delay: std::sync::OnceLock::new(),
            rows: std::sync::OnceLock::new(),
            taken_rows: std::sync::OnceLock::new(),
            is_late: false.into(),
            is_overtaken: false.into(),
            log_mask: std::sync::OnceLock::new(),
            lease_length: self.lease,
            age_at_claim: (facts.conditions.now - job.created_at).try_into().unwrap_or_default(),
            began,
            key: job.delivery_key.clone(),
            fence_asked: false.into(),
            leftover: false.into(),
            original_delivered: false.into(),
            receipt: std::sync::OnceLock::new(),
            unrecorded: tokio::sync::Mutex::default(),
        });
        let context =
            AttemptContext { job, bundle, destination, resources: self.resources.clone(), stop: stop.clone() };
        let run = attempt::run(&context, record);
        let shutting_down = async {
            self.shutdown.cancelled().await;
            stop.signal(StopReason::ShuttingDown);
            std::future::pending::<()>().await;
        };
        let last_write: LastWrite = tokio::select! {
            last_write = run => last_write,
            () = shutting_down => return None,
        };
        crate::measure::attempt_ended(&context.destination, &last_write, began.elapsed());
        tracing::debug!(job = %context.job.id, attempt = %context.job.attempt, terminal = ?last_write, "attempt finished");
        Some(last_write)
    }
}

/// Defers a job that recovery mode has paused. Accepting the loss from the restore wakes the job, so this wake-up is
/// only a fallback.
fn defer_in_recovery_mode(wakeup: &Wakeup) -> WakeupAction {
    tracing::info!(job = %wakeup.job, history_known = false,
        "the job is paused by recovery mode after a restore or failover (waybill database show)");
    WakeupAction::HandBack(LONGEST_DEFERRAL)
}

/// What the worker does with a wake-up.
enum WakeupAction {
    /// Delete it, because the job is claimed, has ended or has changed.
    Settle,
    /// Return it to the broker for this long.
    HandBack(Duration),
    /// Do nothing, because the database failed. It comes again by itself.
    Leave,
    /// Run the job that was claimed.
    Run { job: Box<ClaimedJob>, served: ServedDestination, facts: Box<PolicyFacts>, slot: Option<SessionSlot> },
}

/// Converts what was read from the store into policy's input. `unserved` stands in for the rules of a destination that
/// this host does not serve.
pub fn policy_input<'a>(
    read: &'a PolicyFacts,
    served: Option<&'a ServedDestination>,
    unserved: &'a DestinationRules,
) -> PolicyInput<'a> {
    let mut facts = read.policy_input(served.map_or(unserved, |served| &served.destination.rules));
    facts.jitter = rand::random();
    if let Some(destination) = &mut facts.destination {
        destination.served = served.is_some();
        destination.keys = served.and_then(|served| served.bundle.manifest.names.key.as_ref());
    }
    facts
}
