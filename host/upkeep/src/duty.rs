//! Runs a host's periodic background tasks ("duties"), each in a task of its own.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;
use waybill_telemetry::metric::{DUTY_FAILURES, DUTY_SECONDS};

/// The tasks that a host runs beside its worker. Nothing runs before [`Duties::run`].
pub struct Duties {
    tasks: Vec<BoxFuture<'static, ()>>,
    stop: CancellationToken,
}

impl Duties {
    pub fn until(stop: &CancellationToken) -> Self {
        Self { tasks: Vec::new(), stop: stop.clone() }
    }

    /// Adds a periodic duty. Notifying the returned value runs it early.
    pub fn every<D: Send + Sync + 'static, T: 'static, E: Error + 'static>(
        &mut self,
        name: &'static str,
        every: Duration,
        duty: D,
        run_once: for<'a> fn(&'a D) -> BoxFuture<'a, Result<T, E>>,
    ) -> Arc<Notify> {
        let (stop, wake) = (self.stop.clone(), Arc::new(Notify::new()));
        let woken = Arc::clone(&wake);
        self.add(async move { run_periodically(name, every, &stop, &woken, || run_once(&duty)).await });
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

    /// Runs all tasks, and waits at most `grace` for them after the stop. Returns true if they ended in time. A panic
    /// in a task is passed on, because a host must not go on without one of its duties.
    pub async fn run(self, grace: Duration) -> bool {
        with_grace_period(&self.stop, grace, JoinSet::from_iter(self.tasks).join_all()).await
    }
}

/// Runs a duty at once, and again after each interval or when `woken` is notified, until `stop`. A run under way is
/// finished first. A failed run is logged and does not end the loop.
pub async fn run_periodically<T, E: Error, Run: Future<Output = Result<T, E>>>(
    duty: &'static str,
    every: Duration,
    stop: &CancellationToken,
    woken: &Notify,
    run_once: impl Fn() -> Run,
) {
    metrics::counter!(DUTY_FAILURES, "duty" => duty).increment(0);
    while !stop.is_cancelled() {
        let began = Instant::now();
        if let Err(error) = run_once().instrument(tracing::info_span!("duty", name = %duty)).await {
            metrics::counter!(DUTY_FAILURES, "duty" => duty).increment(1);
            let causes: Vec<String> =
                std::iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string).collect();
            tracing::warn!(duty, %error, ?causes, "a background task failed; trying again");
        }
        metrics::histogram!(DUTY_SECONDS, "duty" => duty).record(began.elapsed());
        tokio::select! {
            () = woken.notified() => {}
            () = stop.cancelled() => {}
            () = tokio::time::sleep(every) => {}
        }
    }
}

/// Waits for `duties`, but at most `grace` after `stop`. Returns true if they ended in time.
pub async fn with_grace_period<T>(stop: &CancellationToken, grace: Duration, duties: impl Future<Output = T>) -> bool {
    let bound = async {
        stop.cancelled().await;
        tokio::time::sleep(grace).await;
    };
    tokio::select! {
        biased;
        _ = duties => true,
        () = bound => {
            tracing::warn!("a background task was still running at the shutdown timeout, and was abandoned");
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    const LONGER_THAN_ANY_TEST: Duration = Duration::from_hours(1);

    #[tokio::test]
    async fn the_timer_runs_it_again_also_after_a_failure() {
        let (stop, runs) = (CancellationToken::new(), AtomicU32::new(0));
        run_periodically("test", Duration::from_millis(1), &stop, &Notify::new(), || async {
            if runs.fetch_add(1, Ordering::Relaxed) == 3 {
                stop.cancel();
            }
            Err::<(), _>(std::io::Error::other("every run fails"))
        })
        .await;
        assert_eq!(runs.into_inner(), 4);
    }

    #[tokio::test]
    async fn plg_01_a_hanging_run_is_abandoned_after_the_grace_period() {
        let stop = CancellationToken::new();
        let woken = Notify::new();
        let hung = run_periodically("test", LONGER_THAN_ANY_TEST, &stop, &woken, || async {
            stop.cancel();
            std::future::pending::<Result<(), std::io::Error>>().await
        });
        assert!(!with_grace_period(&stop, Duration::from_millis(1), hung).await);
        assert!(with_grace_period(&stop, LONGER_THAN_ANY_TEST, async {}).await);
    }

    #[tokio::test]
    async fn a_duty_does_not_start_after_the_stop() {
        let stop = CancellationToken::new();
        stop.cancel();
        run_periodically(
            "test",
            LONGER_THAN_ANY_TEST,
            &stop,
            &Notify::new(),
            async || -> Result<(), std::io::Error> {
                panic!("it ran");
            },
        )
        .await;
    }
}
