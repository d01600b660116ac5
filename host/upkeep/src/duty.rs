//! The loop around a periodic duty.

use std::error::Error;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;
use waybill_telemetry::metric::{DUTY_FAILURES, DUTY_SECONDS};

/// Runs a duty at once and then every so often, until it is told to stop; a run under way is finished first. A run that fails is
/// logged with its causes, and the next one comes at its time.
pub async fn keep<T, E: Error>(
    duty: &'static str,
    every: Duration,
    stop: &CancellationToken,
    run_once: impl AsyncFn() -> Result<T, E>,
) {
    repeat(duty, every, stop, &Notify::new(), || run_once()).await;
}

/// The same over a plain closure, whose futures the compiler can show to be `Send`.
pub(super) async fn repeat<T, E: Error, Run: Future<Output = Result<T, E>>>(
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
            tracing::warn!(duty, %error, ?causes, "a run failed; trying again");
        }
        metrics::histogram!(DUTY_SECONDS, "duty" => duty).record(began.elapsed());
        tokio::select! {
            () = woken.notified() => {}
            () = stop.cancelled() => {}
            () = tokio::time::sleep(every) => {}
        }
    }
}

/// Waits for duties, and after they were told to stop no longer than the grace. True if they ended by themselves.
pub async fn within<T>(stop: &CancellationToken, grace: Duration, duties: impl Future<Output = T>) -> bool {
    let bound = async {
        stop.cancelled().await;
        tokio::time::sleep(grace).await;
    };
    tokio::select! {
        biased;
        _ = duties => true,
        () = bound => {
            tracing::warn!("a run was still in progress when the shutdown time ended, and was abandoned");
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
        keep("test", Duration::from_millis(1), &stop, async || {
            if runs.fetch_add(1, Ordering::Relaxed) == 3 {
                stop.cancel();
            }
            Err::<(), _>(std::io::Error::other("every run fails"))
        })
        .await;
        assert_eq!(runs.into_inner(), 4);
    }

    #[tokio::test]
    async fn plg_01_a_run_that_hangs_is_left_at_the_end_of_the_grace() {
        let stop = CancellationToken::new();
        let hung = keep("test", LONGER_THAN_ANY_TEST, &stop, async || {
            stop.cancel();
            std::future::pending::<Result<(), std::io::Error>>().await
        });
        assert!(!within(&stop, Duration::from_millis(1), hung).await);
        assert!(within(&stop, LONGER_THAN_ANY_TEST, async {}).await);
    }

    #[tokio::test]
    async fn told_to_stop_it_does_not_begin() {
        let stop = CancellationToken::new();
        stop.cancel();
        keep("test", LONGER_THAN_ANY_TEST, &stop, async || -> Result<(), std::io::Error> {
            panic!("it ran");
        })
        .await;
    }
}
