//! The lease keeper renews the lease of each attempt, from the claim until the last write. A host has one.
//!
//! A failed renewal stops nothing and is tried again soon. A renewal that finds the job taken over signals the attempt
//! to stop. The renewals of one attempt never overlap: a requested one waits for a scheduled one. The database decides
//! who owns a job, never the keeper.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use uuid::Uuid;
use waybill_attempt::{StopReason, StopSignal};
use waybill_rules::ids::{AttemptId, JobId};

/// The result of one renewal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Renewal {
    Renewed,
    /// The attempt no longer owns the job: it was taken over, or it has made its last write.
    Lost,
    /// The database failed, so nothing is known about the lease.
    Failed {
        why: String,
    },
}

/// Renews a lease in the database. The arguments are the job and the attempt.
pub type RenewalQuery = Arc<dyn Fn(Uuid, Uuid) -> BoxFuture<'static, Renewal> + Send + Sync>;

/// How often a requested renewal is tried before the attempt gives up.
const TRIES: u32 = 4;

/// Keeps the leases of a host's attempts.
#[derive(Clone)]
pub struct LeaseKeeper {
    commands: mpsc::UnboundedSender<Command>,
}

/// One attempt's handle to the lease keeper. Dropping it also ends the renewals.
pub struct LeaseHandle {
    attempt: Uuid,
    commands: mpsc::UnboundedSender<Command>,
}

enum Command {
    Keep { job: Uuid, attempt: Uuid, stop: StopSignal },
    RenewNow { attempt: Uuid, answer: oneshot::Sender<bool> },
    Finish { attempt: Uuid, done: Option<oneshot::Sender<()>> },
}

impl LeaseKeeper {
    /// Starts the keeper's task. `every` should leave time for a few failures within one lease.
    pub fn start(renew: RenewalQuery, every: Duration) -> Self {
        let (commands, inbox) = mpsc::unbounded_channel();
        tokio::spawn(Actor { renew, every, leases: HashMap::new(), renewals: FuturesUnordered::new() }.run(inbox));
        Self { commands }
    }

    /// Renews the attempt's lease from now on, and signals `stop` after a takeover.
    pub fn keep(&self, JobId(job): JobId, AttemptId(attempt): AttemptId, stop: StopSignal) -> LeaseHandle {
        // The actor ends only with its last sender, so the send cannot fail while `self` lives.
        let _ = self.commands.send(Command::Keep { job, attempt, stop });
        LeaseHandle { attempt, commands: self.commands.clone() }
    }
}

impl LeaseHandle {
    /// Renews the lease at once. Returns false if the job was taken over, or the database failed several times.
    pub async fn renew_now(&self) -> bool {
        let (answer, answered) = oneshot::channel();
        let _ = self.commands.send(Command::RenewNow { attempt: self.attempt, answer });
        answered.await.unwrap_or(false)
    }

    /// Ends the renewals and waits for one that is under way, whose result is ignored.
    pub async fn finish(&self) {
        let (done, finished) = oneshot::channel();
        let _ = self.commands.send(Command::Finish { attempt: self.attempt, done: Some(done) });
        let _ = finished.await;
    }
}

impl Drop for LeaseHandle {
    fn drop(&mut self) {
        let _ = self.commands.send(Command::Finish { attempt: self.attempt, done: None });
    }
}

struct Actor {
    renew: RenewalQuery,
    every: Duration,
    leases: HashMap<Uuid, Lease>,
    renewals: FuturesUnordered<BoxFuture<'static, (Uuid, Renewal)>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaseState {
    /// The next renewal begins at this time.
    Due(Instant),
    Renewing,
    /// Another host has taken the job over.
    Lost,
}

impl LeaseState {
    const fn due(self) -> Option<Instant> {
        match self {
            Self::Due(at) => Some(at),
            Self::Renewing | Self::Lost => None,
        }
    }
}

struct Lease {
    job: Uuid,
    stop: StopSignal,
    state: LeaseState,
    /// The callers of `renew_now` who wait for the next renewal to begin.
    waiting_for_next: Vec<oneshot::Sender<bool>>,
    /// The callers of `renew_now` who get the result of the renewal under way.
    waiting_for_current: Vec<oneshot::Sender<bool>>,
    tries: u32,
    finishing: Option<Vec<oneshot::Sender<()>>>,
}

impl Actor {
    async fn run(mut self, mut inbox: mpsc::UnboundedReceiver<Command>) {
        loop {
            let due = self.leases.values().filter_map(|lease| lease.state.due()).min();
            tokio::select! {
                // Commands come first, so that a renewal which races with the last write is not taken for a takeover.
                biased;
                command = inbox.recv() => match command {
                    Some(command) => self.handle(command),
                    None => return,
                },
                Some((attempt, renewal)) = self.renewals.next(), if !self.renewals.is_empty() => self.finish_renewal(attempt, &renewal),
                () = sleep_until(due), if due.is_some() => self.renew_what_is_due(),
            }
        }
    }

    fn handle(&mut self, command: Command) {
        match command {
            Command::Keep { job, attempt, stop } => {
                let lease = Lease {
                    job,
                    stop,
                    state: LeaseState::Due(Instant::now() + self.every),
                    waiting_for_next: Vec::new(),
                    waiting_for_current: Vec::new(),
                    tries: 0,
                    finishing: None,
                };
                self.leases.insert(attempt, lease);
            }
            Command::RenewNow { attempt, answer } => match self.leases.get_mut(&attempt) {
                Some(lease) if lease.state != LeaseState::Lost && lease.finishing.is_none() => {
                    lease.waiting_for_next.push(answer);
                    if lease.state != LeaseState::Renewing {
                        lease.state = LeaseState::Due(Instant::now());
                    }
                }
                Some(_) | None => reply(answer, false),
            },
            Command::Finish { attempt, done } => {
                if let Some(lease) = self.leases.get_mut(&attempt) {
                    lease.finishing.get_or_insert_default().extend(done);
                    if lease.state != LeaseState::Renewing {
                        self.forget(attempt);
                    }
                } else if let Some(done) = done {
                    reply(done, ());
                }
            }
        }
    }

    fn renew_what_is_due(&mut self) {
        let now = Instant::now();
        for (attempt, lease) in &mut self.leases {
            if lease.state.due().is_some_and(|due| due <= now) {
                lease.state = LeaseState::Renewing;
                lease.waiting_for_current.append(&mut lease.waiting_for_next);
                let (attempt, renewal) = (*attempt, (self.renew)(lease.job, *attempt));
                self.renewals.push(Box::pin(async move { (attempt, renewal.await) }));
            }
        }
    }

    fn finish_renewal(&mut self, attempt: Uuid, renewal: &Renewal) {
        let Some(lease) = self.leases.get_mut(&attempt) else { return };
        if lease.finishing.is_some() {
            // After the last write a renewal finds nothing to renew, which is not a takeover.
            self.forget(attempt);
            return;
        }
        let now = Instant::now();
        match renewal {
            Renewal::Renewed => {
                lease.tries = 0;
                lease.answer(true);
                lease.state = LeaseState::Due(if lease.waiting_for_next.is_empty() { now + self.every } else { now });
            }
            Renewal::Lost => {
                tracing::warn!(job = %lease.job, %attempt, "the lease could not be renewed: the job was taken over");
                lease.state = LeaseState::Lost;
                lease.stop.signal(StopReason::OwnershipLost);
                lease.answer(false);
                lease.waiting_for_next.drain(..).for_each(|answer| reply(answer, false));
            }
            Renewal::Failed { why } => {
                tracing::warn!(job = %lease.job, %attempt, why, "the lease could not be renewed; trying again");
                lease.tries += 1;
                let wait = self.every / 8;
                if !lease.waiting_for_current.is_empty() && lease.tries >= TRIES {
                    lease.tries = 0;
                    lease.answer(false);
                }
                // The remaining callers wait for the next try.
                lease.waiting_for_next.append(&mut lease.waiting_for_current);
                lease.state = LeaseState::Due(now + wait);
            }
        }
    }

    fn forget(&mut self, attempt: Uuid) {
        if let Some(lease) = self.leases.remove(&attempt) {
            lease.finishing.into_iter().flatten().for_each(|done| reply(done, ()));
            lease.waiting_for_next.into_iter().chain(lease.waiting_for_current).for_each(|answer| reply(answer, false));
        }
    }
}

impl Lease {
    fn answer(&mut self, renewed: bool) {
        self.waiting_for_current.drain(..).for_each(|answer| reply(answer, renewed));
    }
}

/// Replies to a caller who may no longer be waiting.
fn reply<T>(answer: oneshot::Sender<T>, value: T) {
    let _ = answer.send(value);
}

async fn sleep_until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Mutex;

    use tokio::sync::Semaphore;

    use super::*;

    /// Renewals that begin when they are called and end when the test lets them.
    struct Script {
        answers: Mutex<VecDeque<Renewal>>,
        begun: Semaphore,
        may_end: Semaphore,
    }

    impl Script {
        fn new(answers: Vec<Renewal>) -> Arc<Self> {
            Arc::new(Self { answers: Mutex::new(answers.into()), begun: Semaphore::new(0), may_end: Semaphore::new(0) })
        }

        fn renew(self: &Arc<Self>) -> RenewalQuery {
            let script = Arc::clone(self);
            Arc::new(move |_, _| {
                let script = Arc::clone(&script);
                Box::pin(async move {
                    script.begun.add_permits(1);
                    script.may_end.acquire().await.unwrap().forget();
                    script.answers.lock().unwrap().pop_front().unwrap_or(Renewal::Renewed)
                })
            })
        }

        /// Waits until one more renewal has begun.
        async fn one_begins(&self) {
            self.begun.acquire().await.unwrap().forget();
        }

        fn let_end(&self, renewals: usize) {
            self.may_end.add_permits(renewals);
        }
    }

    fn failed() -> Renewal {
        Renewal::Failed { why: "the line was cut".to_owned() }
    }

    const SOON: Duration = Duration::from_millis(5);
    const NEVER: Duration = Duration::from_hours(1);
    /// Long enough for a loaded machine; a wait that needs it has failed.
    const BOUND: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn lse_04_a_renewal_that_fails_stops_nothing_and_is_tried_again() {
        let script = Script::new(vec![failed(), failed(), failed()]);
        let stop = StopSignal::new();
        let lease =
            LeaseKeeper::start(script.renew(), SOON).keep(JobId(Uuid::nil()), AttemptId(Uuid::nil()), stop.clone());
        script.let_end(1000);
        for _ in 0..4 {
            script.one_begins().await;
        }
        assert_eq!(stop.reason(), None);
        assert!(lease.renew_now().await);
    }

    #[tokio::test]
    async fn lse_04_a_renewal_that_matches_nothing_ends_preparation_at_once() {
        let script = Script::new(vec![Renewal::Lost]);
        let stop = StopSignal::new();
        let lease =
            LeaseKeeper::start(script.renew(), SOON).keep(JobId(Uuid::nil()), AttemptId(Uuid::nil()), stop.clone());
        script.let_end(1);
        tokio::time::timeout(BOUND, stop.token().cancelled()).await.expect("preparation goes on without the job");
        assert_eq!(stop.reason(), Some(StopReason::OwnershipLost));
        assert!(!lease.renew_now().await, "a lost lease is not renewed again");
        script.one_begins().await;
        assert_eq!(script.begun.available_permits(), 0);
    }

    #[tokio::test]
    async fn lse_05_a_requested_and_a_scheduled_renewal_do_not_overlap() {
        let script = Script::new(Vec::new());
        let keeper = LeaseKeeper::start(script.renew(), SOON);
        let lease = keeper.keep(JobId(Uuid::nil()), AttemptId(Uuid::nil()), StopSignal::new());
        script.one_begins().await;
        let requests = async {
            let answers = futures::join!(lease.renew_now(), lease.renew_now());
            assert_eq!(answers, (true, true));
        };
        let watched = async {
            // Commands are handled in order, so after this reply the keeper has seen both requests.
            let other = LeaseHandle { attempt: Uuid::max(), commands: keeper.commands.clone() };
            tokio::task::yield_now().await;
            assert!(!other.renew_now().await);
            assert_eq!(script.begun.available_permits(), 0, "a second renewal ran beside the first");
            script.let_end(1);
            script.one_begins().await;
            script.let_end(1);
        };
        futures::join!(requests, watched);
    }

    #[tokio::test]
    async fn lse_05_a_renewal_under_way_at_the_last_write_reports_no_loss() {
        let script = Script::new(vec![Renewal::Lost]);
        let stop = StopSignal::new();
        let lease =
            LeaseKeeper::start(script.renew(), SOON).keep(JobId(Uuid::nil()), AttemptId(Uuid::nil()), stop.clone());
        script.one_begins().await;
        let ending = async { script.let_end(1) };
        futures::join!(lease.finish(), ending);
        assert_eq!(stop.reason(), None);
        assert_eq!(script.begun.available_permits(), 0, "nothing is renewed after the last write");
    }

    #[tokio::test]
    async fn a_requested_renewal_gives_up_if_the_database_never_answers() {
        let script = Script::new(std::iter::repeat_with(failed).take(20).collect());
        let lease = LeaseKeeper::start(script.renew(), NEVER / 3_600_000).keep(
            JobId(Uuid::nil()),
            AttemptId(Uuid::nil()),
            StopSignal::new(),
        );
        script.let_end(1000);
        assert!(!lease.renew_now().await);
    }
}
