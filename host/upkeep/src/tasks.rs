//! Runs a host's duties, each in a task of its own.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::dispatcher::Dispatcher;
use super::duty::{repeat, within};
use super::reconciler::Reconciler;
use super::recovery::Recovery;
use super::registrar::Registrar;
use super::sweeper::Sweeper;

/// A duty, and the wait between two of its runs.
pub struct Periodic<D> {
    pub duty: D,
    pub every: Duration,
}

/// The duties of one host.
pub struct Duties {
    pub registrar: Periodic<Registrar>,
    pub dispatcher: Periodic<Dispatcher>,
    pub recovery: Periodic<Recovery>,
    pub reconciler: Periodic<Reconciler>,
    pub sweeper: Periodic<Sweeper>,
}

/// Duties that run. Dropping this aborts them.
pub struct RunningDuties {
    tasks: JoinSet<()>,
    stop: CancellationToken,
}

impl Duties {
    /// Starts them all. They run until `stop`.
    pub fn spawn(mut self, stop: &CancellationToken) -> RunningDuties {
        self.reconciler.duty.stop = stop.clone();
        let mut tasks = JoinSet::new();
        macro_rules! spawn {
            ($($name:ident),*) => {$({
                let (Periodic { duty, every }, stop) = (self.$name, stop.clone());
                tasks.spawn(async move { repeat(stringify!($name), every, &stop, || Box::pin(duty.run_once())).await });
            })*};
        }
        spawn!(registrar, dispatcher, recovery, reconciler, sweeper);
        RunningDuties { tasks, stop: stop.clone() }
    }
}

impl RunningDuties {
    /// Waits for their end, and after the stop no longer than `grace`. True if they ended by themselves. A duty's panic
    /// is passed on: a host must not go on without one of them.
    pub async fn join(self, grace: Duration) -> bool {
        within(&self.stop, grace, self.tasks.join_all()).await
    }
}
