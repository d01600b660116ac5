//! Runs a host's duties, each in a task of its own.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::duty::{repeat, within};

/// What a host does beside its worker. Nothing runs before [`Duties::run`].
pub struct Duties {
    tasks: Vec<BoxFuture<'static, ()>>,
    stop: CancellationToken,
}

impl Duties {
    pub fn until(stop: &CancellationToken) -> Self {
        Self { tasks: Vec::new(), stop: stop.clone() }
    }

    /// Adds a periodic duty. What is returned wakes it before its time.
    pub fn every<D: Send + Sync + 'static, T: 'static, E: Error + 'static>(
        &mut self,
        name: &'static str,
        every: Duration,
        duty: D,
        run_once: for<'a> fn(&'a D) -> BoxFuture<'a, Result<T, E>>,
    ) -> Arc<Notify> {
        let (stop, wake) = (self.stop.clone(), Arc::new(Notify::new()));
        let woken = Arc::clone(&wake);
        self.add(async move { repeat(name, every, &stop, &woken, || run_once(&duty)).await });
        wake
    }

    /// Adds a task that ends by itself after the stop.
    pub fn add(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.push(Box::pin(task));
    }

    /// Adds a task that is simply dropped at the stop.
    pub fn add_endless(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.add(async move { stop.run_until_cancelled(task).await.unwrap_or_default() });
    }

    /// Runs them all, and after the stop no longer than `grace`. True if they ended by themselves. A duty's panic is
    /// passed on: a host must not go on without one of them.
    pub async fn run(self, grace: Duration) -> bool {
        within(&self.stop, grace, JoinSet::from_iter(self.tasks).join_all()).await
    }
}
