//! A worker: receives wake-ups, asks policy, claims, and runs attempts, as many at once as it is allowed.
//!
//! A wake-up is a hint. It is settled once the row, and not the message, carries the job: claimed by this worker or by
//! another, or no longer queued. It is handed back with a delay while deferred by policy, and left alone where the claim's
//! answer was lost, so that it comes again.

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
use waybill_plugin::{Registry, Served};
use waybill_remote::{close_kept_session, session_idle_time};
use waybill_rules::job::model::ClaimedJob;
use waybill_rules::job::remedy::Remedy;
use waybill_rules::job::status::Status;
use waybill_rules::policy::{self, Decision, DestinationRules, Facts};
use waybill_store::{self as store, Claim, PolicyFacts, Pool, SessionSlot, Write};
use waybill_telemetry::log::error_chain;
use waybill_telemetry::trace;
use waybill_uploads::Uploads;

use super::admission;
use super::fair_share::FairShare;
use super::lease_keeper::LeaseKeeper;
use super::pause::Pauses;
use super::reach::reach;
use super::record::{JobRecord, RetrySettings};
use super::scheduled::{self, Admission};
use super::slots::WorkerSlots;
use super::stop_watcher::StopWatcher;
use crate::polls::{renewals, stop_requests};

/// What a worker is made of.
pub struct WorkerParts {
    /// For people and the lease's record; unique to a process.
    pub name: String,
    pub pool: Pool,
    /// The lease keeper's own, so that a burst of other statements never keeps a renewal waiting.
    pub keeper_pool: Pool,
    pub receiver: Receiver,
    /// How often wake-ups are looked for without a hint.
    pub poll: Duration,
    /// What this host can serve; it changes while the worker runs.
    pub registry: Registry,
    pub resources: SharedResources,
    pub uploads: Uploads,
    pub lease: Duration,
    pub renew_every: Duration,
    /// How often stop requests are looked for. Cutoff 2 refuses what was asked to stop in any case.
    pub watch_stop_every: Duration,
    pub concurrency: usize,
    pub retries: RetrySettings,
}

/// Runs attempts until it is told to end.
pub struct Worker {
    shared: Arc<Shared>,
    slots: WorkerSlots,
    attempts: TaskTracker,
    poll: Duration,
}

struct Shared {
    uploads: Uploads,
    name: String,
    pool: Pool,
    receiver: Receiver,
    registry: Registry,
    resources: SharedResources,
    lease: Duration,
    keeper: LeaseKeeper,
    watcher: StopWatcher,
    pauses: Pauses,
    fair_share: FairShare,
    /// The last look left a destination out, so the end of an attempt is a reason to look again.
    has_left_out: AtomicBool,
    retries: RetrySettings,
    /// Ends preparation; deliveries go on within the shutdown's bound.
    shutdown: CancellationToken,
}

/// Wait before a job is looked at again that stayed queued although policy allowed it.
const LOOK_AGAIN: Duration = Duration::from_mins(1);
/// A job is judged again after this at the latest, since the rules may have changed.
const LONGEST_DEFERRAL: Duration = Duration::from_mins(30);
/// Wait of a job that would have probed a paused destination, had not another one been faster.
const PROBE_AGAIN: Duration = Duration::from_secs(15);

impl Worker {
    pub fn new(parts: WorkerParts) -> Self {
        let shared = Shared {
            uploads: parts.uploads,
            name: parts.name.clone(),
            has_left_out: AtomicBool::new(false),
            watcher: StopWatcher::start(stop_requests(parts.pool.clone()), parts.watch_stop_every),
            pauses: Pauses::new(parts.pool.clone(), parts.name, session_idle_time(&parts.resources.sessions)),
            pool: parts.pool,
            receiver: parts.receiver,
            registry: parts.registry,
            resources: parts.resources,
            keeper: LeaseKeeper::start(renewals(parts.keeper_pool, parts.lease), parts.renew_every),
            lease: parts.lease,
            fair_share: FairShare::of(parts.concurrency),
            retries: parts.retries,
            shutdown: CancellationToken::new(),
        };
        Self {
            shared: Arc::new(shared),
            slots: WorkerSlots::for_attempts(parts.concurrency),
            attempts: TaskTracker::new(),
            poll: parts.poll,
        }
    }

    /// Does [`Worker::run`] in a task of its own. Dropping the returned set aborts that task.
    pub fn spawn(self, shutdown: CancellationToken, grace: Duration) -> JoinSet<bool> {
        JoinSet::from_iter([async move { self.run(shutdown, grace).await }])
    }

    /// Receives and runs until `shutdown`, then hands back what is being prepared and waits at most `grace` for
    /// deliveries under way. True if all of them ended; what did not is left to recovery.
    pub async fn run(&self, shutdown: CancellationToken, grace: Duration) -> bool {
        let mut subscription = self.shared.receiver.clone().subscribe(self.poll);
        while let Some(received) = self.receive(&mut subscription, &shutdown).await {
            for (wakeup, permit) in received {
                let (shared, again) = (Arc::clone(&self.shared), subscription.again());
                let served = shared.registry.find(wakeup.destination);
                let place = served.map(|served| shared.fair_share.take(&served));
                self.attempts.spawn(async move {
                    Box::pin(shared.handle(wakeup)).await;
                    drop((place, permit));
                    if shared.has_left_out.load(Ordering::Relaxed) {
                        again.notify_one();
                    }
                });
            }
        }
        self.shared.shutdown.cancel();
        self.attempts.close();
        let ended = tokio::time::timeout(grace, self.attempts.wait()).await.is_ok();
        self.shared.resources.sessions.close().await;
        ended
    }

    /// As many wake-ups as there is room for; `None` once the worker is told to end.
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
            let most = u32::try_from(permits.len().min(self.shared.most_at_once())).unwrap_or(u32::MAX);
            let received = tokio::select! {
                biased;
                () = shutdown.cancelled() => return None,
                received = subscription.next(|| self.shared.receives_for(), most) => received,
            };
            match received {
                Ok(wakeups) if wakeups.is_empty() => {}
                Ok(wakeups) => return Some(wakeups.into_iter().zip(permits).collect()),
                Err(error) => {
                    tracing::warn!(error = error_chain(&error), "could not receive wake-ups; trying again");
                    tokio::select! {
                        () = shutdown.cancelled() => return None,
                        () = tokio::time::sleep(Duration::from_secs(1)) => {}
                    }
                }
            }
        }
    }
}

impl Shared {
    /// Where wake-ups are received for.
    fn receives_for(&self) -> Vec<Uuid> {
        let left = self.fair_share.left(&self.registry.bundles());
        self.has_left_out.store(left.iter().any(|(_, left)| *left == 0), Ordering::Relaxed);
        left.into_iter().filter(|(_, left)| *left > 0).map(|(destination, _)| destination).collect()
    }

    /// So many wake-ups are too many for no destination, should all be for the same one.
    fn most_at_once(&self) -> usize {
        self.fair_share.left(&self.registry.bundles()).into_iter().map(|(_, left)| left.max(1)).min().unwrap_or(1)
    }

    async fn handle(&self, wakeup: Wakeup) {
        match self.consider(&wakeup).await {
            Next::Settle => self.settle(&wakeup).await,
            Next::HandBack(after) => {
                if !after.is_zero()
                    && let Err(error) = store::defer(&self.pool, wakeup.job, after).await
                {
                    tracing::debug!(job = %wakeup.job, error = error_chain(&error), "the sweeper may wake this job early");
                }
                if let Err(error) = self.receiver.hand_back(&wakeup, after).await {
                    tracing::warn!(job = %wakeup.job, error = error_chain(&error), "could not return a wake-up to the queue; it will come back by itself");
                }
            }
            Next::LeaveIt => {}
            Next::Run { job, served, facts, slot } => {
                if waybill_broker::row_of(&wakeup).is_none() {
                    self.settle(&wakeup).await;
                }
                let span =
                    trace::continued(tracing::info_span!("attempt", job = %job.id), facts.trace_parent.as_deref());
                self.attempt(*job, served, &facts).instrument(span).await;
                self.give_back(facts.destination, slot).await;
                if facts.conditions.order.is_some()
                    && let Err(error) = store::hint_outbox(&self.pool).await
                {
                    tracing::debug!(%error, "the next job in the order is woken a little later");
                }
            }
        }
    }

    /// Where sessions are limited, none is kept open: the next one may be another host's.
    async fn give_back(&self, destination: Uuid, slot: Option<SessionSlot>) {
        if let Some(slot) = slot {
            close_kept_session(&self.resources.sessions, destination).await;
            slot.release().await;
            self.fair_share.mark_free(destination);
        }
    }

    async fn settle(&self, wakeup: &Wakeup) {
        if let Err(error) = self.receiver.settle(wakeup).await {
            // It finds the job claimed or ended then, and does nothing.
            tracing::warn!(job = %wakeup.job, error = error_chain(&error), "the wake-up was not settled; it will come again");
        }
    }

    /// Up to cutoff 1: the row, policy, the claim.
    async fn consider(&self, wakeup: &Wakeup) -> Next {
        let rate = self.registry.find(wakeup.destination).and_then(|served| served.destination.rules.rate);
        let rate_period = rate.map(|rate| Duration::from_secs(rate.seconds.into()));
        let read = match store::policy_facts(&self.pool, wakeup.job, rate_period).await {
            Ok(Some(read)) if read.status == Status::Queued => read,
            Ok(_) => return Next::Settle,
            Err(error) => return self.leave(wakeup, &error),
        };
        // From here to its end this attempt works with what is served at this moment.
        let served = self.registry.find(read.destination);
        let own_rules = match scheduled::admit(&self.pool, wakeup.job, &read, served.as_ref()).await {
            Ok(Admission::Here(rules)) => rules,
            Ok(Admission::Elsewhere(after)) => return Next::HandBack(after),
            Err(error) => return self.leave(wakeup, &error),
        };
        let unruled = DestinationRules::default();
        let mut facts = policy_input(&read, served.as_ref(), &unruled);
        if let Some((destination, rules)) = facts.destination.as_mut().zip(own_rules.as_deref()) {
            destination.rules = rules;
        }
        let decision = match admission::decide(&self.pool, wakeup.job, &read, &facts, served.as_ref()).await {
            Ok(decision) => decision,
            Err(error) => return self.leave(wakeup, &error),
        };
        match decision {
            Decision::Reject(rejection) => {
                let document = serde_json::to_value(&rejection).unwrap_or_default();
                match store::reject(&self.pool, wakeup.job, read.version, document).await {
                    Ok(Write::Refused(found)) if found.status == Status::Queued && !found.history_known => held(wakeup),
                    Ok(written) => {
                        if written.is_written() {
                            tracing::info!(job = %wakeup.job, from = "Queued", to = "Rejected", code = rejection.code, why = rejection.sentence, "rejected by policy");
                        }
                        Next::Settle
                    }
                    Err(error) => self.leave(wakeup, &error),
                }
            }
            Decision::Later { after, code, sentence } => {
                tracing::debug!(job = %wakeup.job, ?after, code, sentence, "deferred by policy");
                Next::HandBack(after.min(LONGEST_DEFERRAL))
            }
            Decision::Allow => {
                let is_probe = policy::is_probe(&facts);
                let Some(served) = served else { return Next::HandBack(LOOK_AGAIN) };
                // Nothing is claimed that could not be built here: the job keeps its attempts, and another host may take it.
                if let Err(error) = waybill_spool::check(&self.resources.spool) {
                    tracing::error!(error = error_chain(&error), "this host takes no jobs until its spool can be used");
                    return Next::HandBack(PROBE_AGAIN);
                }
                if is_probe && !self.takes_the_probe(read.destination, wakeup.job).await {
                    return Next::HandBack(PROBE_AGAIN);
                }
                if read.pause.is_some() && !self.answers_again(&served, wakeup.job, read.sessions_limited).await {
                    return Next::HandBack(PROBE_AGAIN);
                }
                self.claim(wakeup, read, served).await
            }
        }
    }

    /// One job at a time tries whether a paused destination answers again.
    async fn takes_the_probe(&self, destination: Uuid, job: Uuid) -> bool {
        match store::take_probe(&self.pool, destination, job, self.lease).await {
            Ok(taken) => taken,
            Err(error) => {
                tracing::warn!(%destination, error = error_chain(&error), "could not reserve the test delivery to a paused destination");
                false
            }
        }
    }

    /// A paused destination is tried before a job is claimed, so that an outage of days uses up no job's attempts.
    async fn answers_again(&self, served: &Served, job: Uuid, sessions_limited: bool) -> bool {
        let destination = &served.destination;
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
            tried = reach(&self.resources.sessions, &self.pauses, served, job) => tried,
        };
        self.give_back(destination.id, slot).await;
        match tried {
            Ok(()) => return true,
            Err((Remedy::Person, why)) => self.pauses.needs_attention(destination.id, &why).await,
            Err((Remedy::Reachable | Remedy::AnotherAttempt, why)) => {
                tracing::info!(destination = %destination.id, why, "the destination still cannot be reached; its jobs wait");
                self.pauses.unreachable(destination.id, job).await;
            }
        }
        false
    }

    /// Cutoff 1.
    async fn claim(&self, wakeup: &Wakeup, facts: PolicyFacts, served: Served) -> Next {
        let (attempt, version) = (Uuid::now_v7(), facts.version);
        // The claim takes it, possibly also when it is refused.
        let slot =
            facts.sessions_limited.then(|| SessionSlot::keep(&self.pool, facts.destination, attempt, self.lease));
        let claim = Claim {
            job: wakeup.job,
            version,
            attempt,
            worker: self.name.clone(),
            lease: self.lease,
            digests: served.destination.digests.clone(),
        };
        match store::claim_and_settle(&self.pool, claim, waybill_broker::row_of(wakeup)).await {
            Ok(Write::Written(claimed)) => {
                tracing::info!(job = %claimed.id, attempt = %attempt, count = claimed.attempt_count, from = "Queued", to = "Running", "claimed");
                Next::Run { job: Box::new(claimed), served, facts: Box::new(facts), slot }
            }
            // Still queued on the same terms, for a reason that policy did not see: the wake-up must not be lost.
            Ok(Write::Refused(found)) if found.status == Status::Queued && found.version == version => {
                if !found.history_known {
                    return held(wakeup);
                }
                if found.due && found.destination_enabled {
                    self.fair_share.mark_full(facts.destination);
                    return Next::HandBack(Duration::ZERO);
                }
                tracing::warn!(job = %wakeup.job, due = found.due, enabled = found.destination_enabled,
                    "the claim was refused and the job is still queued; trying again later");
                Next::HandBack(LOOK_AGAIN)
            }
            Ok(Write::Refused(_) | Write::Absent) => Next::Settle,
            Err(error) => self.leave(wakeup, &error),
        }
    }

    fn leave(&self, wakeup: &Wakeup, error: &store::StoreError) -> Next {
        tracing::warn!(job = %wakeup.job, worker = self.name, error = error_chain(error), "the wake-up is left unsettled; it will come back");
        Next::LeaveIt
    }

    /// From the confirmed claim to the attempt's last write.
    async fn attempt(&self, job: ClaimedJob, served: Served, facts: &PolicyFacts) {
        let Served { bundle, destination } = served;
        let (stop, began) = (StopSignal::new(), Instant::now());
        let lease = self.keeper.keep(job.id, job.attempt, stop.clone());
        let _watched = self.watcher.watch(job.attempt, stop.clone());
        let record: Arc<dyn attempt::AttemptRecord> = Arc::new(JobRecord {
            pool: self.pool.clone(),
            worker: self.name.clone(),
            job: job.id,
            attempt: job.attempt,
            attempt_count: job.attempt_count,
            original: job.replacement.as_ref().map(|replacement| replacement.original),
            destination: job.destination,
            checked: destination.digests.checked.clone(),
            contract: bundle.manifest.contract.clone(),
            retries: self.retries.clone(),
            lease,
            pauses: self.pauses.clone(),
            was_paused: facts.pause.is_some().into(),
            conditions: facts.conditions.clone(),
            uploads: self.uploads.clone(),
            rows: std::sync::OnceLock::new(),
            is_late: false.into(),
            is_overtaken: false.into(),
            lease_length: self.lease,
            began,
            key: job.delivery_key.clone(),
            is_replacement: job.replacement.is_some(),
            fence_asked: false.into(),
            leftover: false.into(),
            original_delivered: false.into(),
            receipt: std::sync::OnceLock::new(),
            unrecorded: tokio::sync::Mutex::default(),
        });
        let work = AttemptContext { job, bundle, destination, resources: self.resources.clone(), stop: stop.clone() };
        let run = attempt::run(&work, record);
        let shutting_down = async {
            self.shutdown.cancelled().await;
            stop.signal(StopReason::ShuttingDown);
            std::future::pending::<()>().await;
        };
        let terminal: LastWrite = tokio::select! {
            terminal = run => terminal,
            () = shutting_down => return,
        };
        crate::measure::attempt_ended(&work.destination, &terminal, began.elapsed());
        tracing::debug!(job = %work.job.id, attempt = %work.job.attempt, ?terminal, "attempt finished");
    }
}

/// The acceptance wakes a held job, so the wake-up that is handed back only backs that up.
fn held(wakeup: &Wakeup) -> Next {
    tracing::info!(job = %wakeup.job, history_known = false, "the job is held back after a restore or failover (waybill database show)");
    Next::HandBack(LONGEST_DEFERRAL)
}

/// What becomes of a wake-up.
enum Next {
    /// The row carries the job, or there is nothing to do.
    Settle,
    /// Not now.
    HandBack(Duration),
    /// Nothing is known: it comes again by itself.
    LeaveIt,
    /// Claimed, to be worked on with what was served then.
    Run { job: Box<ClaimedJob>, served: Served, facts: Box<PolicyFacts>, slot: Option<SessionSlot> },
}

/// What was read, as policy sees it. `unserved`: the rules of a destination that is not served here.
pub fn policy_input<'a>(
    read: &'a PolicyFacts,
    served: Option<&'a Served>,
    unserved: &'a DestinationRules,
) -> Facts<'a> {
    let mut facts = store::policy_input(read, served.map_or(unserved, |served| &served.destination.rules));
    facts.jitter = rand::random();
    if let Some(destination) = &mut facts.destination {
        destination.served = served.is_some();
        destination.keys = served.and_then(|served| served.bundle.manifest.names.key.as_ref());
    }
    facts
}
