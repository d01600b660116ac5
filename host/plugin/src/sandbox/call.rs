//! Runs one call into a plugin with a time limit and a stop request, and classifies its failure.
//!
//! Epochs make a computing plugin yield, so that the timeout here can drop the call. A remote operation runs in its own
//! task with its own timeout, and outlives a dropped call. A store is never reused.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wasmtime::{Engine, PoolConcurrencyLimitError, Store, Trap, UpdateDeadline};

use crate::sandbox::baseline::STILL_COMPUTING;
use crate::sandbox::bindings::types::Failure;
use crate::sandbox::call_error::{CallError, HostCallFault, HostTrap, LimitKind};
use crate::sandbox::component::one_line;
use crate::sandbox::engine::TICK;
use crate::sandbox::exception::exception_first;
use crate::sandbox::reported::bounded_lines;
use crate::sandbox::source_wait::SourceWait;
use crate::sandbox::worlds::{State, too_large, typed_failure};

/// The most bytes that one host call or return value may carry out of a plugin. Wasmtime's default is 128 MiB. The
/// largest legitimate use is one chunk of output, and the SDK writes 64 KiB.
const HOST_CALL_BYTES: usize = 4 << 20;

/// The most live handles in one call. Wasmtime's default is 100,000; a normal plugin holds a handful.
const HANDLES: usize = 256;

/// Limits concurrent calls to what the engine has room for. A call's timeout starts once it has a permit.
static PERMITS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(crate::sandbox::engine::calls_at_once()));
/// Calls to `sign` have their own permits, because `sign` runs while another call holds a permit and waits for the signed
/// request. The pool has room for both.
static SIGNING_PERMITS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(crate::sandbox::engine::calls_at_once()));

/// A store for one call. The epoch's deadline is set before instantiation, because a start function runs then.
pub(crate) fn store(engine: &Engine, state: State) -> Store<State> {
    let mut store = Store::new(engine, state);
    store.limiter(|state| &mut state.consumption);
    store.set_hostcall_fuel(HOST_CALL_BYTES);
    store.set_max_component_handles(HANDLES);
    store.set_epoch_deadline(1);
    match store.data().usage.compute_limit() {
        None => store.epoch_deadline_async_yield_and_update(1),
        Some(limit) => limit_computing(&mut store, limit),
    }
    store
}

/// Counts the ticks in which the plugin runs. A wait for the host or for the processor costs one tick, however long it is.
fn limit_computing(store: &mut Store<State>, limit: Duration) {
    let mut computed = Duration::ZERO;
    store.epoch_deadline_callback(move |_| {
        computed += TICK;
        if computed > limit {
            let seconds = limit.as_secs();
            return Err(wasmtime::Error::msg(format!("{STILL_COMPUTING} {seconds} s, as in an endless loop")));
        }
        Ok(UpdateDeadline::Yield(1))
    });
}

/// How long a call may take, and what else may end it.
pub(crate) struct Bounds<'a> {
    pub timeout: Duration,
    /// The name of the timeout in the manifest.
    pub limit: &'static str,
    /// `None` after cutoff 2, when only its limits may end a call.
    pub stop: Option<&'a CancellationToken>,
}

/// Runs a call in its store. Returns the state only if the call succeeds.
pub(crate) async fn run<T, Call, Running>(
    store: Store<State>,
    bounds: Bounds<'_>,
    call: Call,
) -> Result<(State, T), CallError>
where
    Call: FnOnce(Store<State>) -> Running,
    Running: Future<Output = (Store<State>, wasmtime::Result<Result<T, Failure>>)>,
{
    let usage = store.data().usage.clone();
    let began = Instant::now();
    let called = run_bounded(store, bounds, call).await;
    usage.ended(began.elapsed(), called.as_ref().err());
    called
}

async fn run_bounded<T, Call, Running>(
    store: Store<State>,
    bounds: Bounds<'_>,
    call: Call,
) -> Result<(State, T), CallError>
where
    Call: FnOnce(Store<State>) -> Running,
    Running: Future<Output = (Store<State>, wasmtime::Result<Result<T, Failure>>)>,
{
    let stopped = async {
        match bounds.stop {
            Some(stop) => stop.cancelled().await,
            None => std::future::pending().await,
        }
    };
    let source_wait = store.data().source_wait.clone();
    let permits = if store.data().recipe.is_some() { &SIGNING_PERMITS } else { &PERMITS };
    let with_permit = async { (permits.acquire().await, tokio::time::timeout(bounds.timeout, call(store)).await) };
    // The permit is held until the store is dropped.
    let (_permit, done) = tokio::select! {
        biased;
        () = stopped => return Err(CallError::Stopped),
        done = with_permit => done,
    };
    let Ok((store, outcome)) = done else {
        return Err(timed_out(&source_wait, bounds.timeout, bounds.limit));
    };
    let mut state = store.into_data();
    state.finish_printing();
    // A truncated file is a failure, even if the plugin reports success.
    if let Some(limit_bytes) = state.output().and_then(crate::sandbox::worlds::output::Output::exceeded_bytes) {
        return Err(CallError::Limit { limit: LimitKind::Output, detail: too_large(limit_bytes) });
    }
    match outcome {
        Ok(Ok(result)) => match state.fault() {
            None => Ok((state, result)),
            Some(fault) => Err(ignored_fault(fault)),
        },
        Ok(Err(failure)) => Err(failed(&state, bounds.stop, failure)),
        Err(error) => Err(trapped(&mut state, &error)),
    }
}

/// The error for a time limit that was used up. `limit` is its name in the manifest.
pub(crate) fn timed_out(source_wait: &SourceWait, timeout: Duration, limit: &'static str) -> CallError {
    match source_wait.silence(timeout) {
        Some(silence) => CallError::host(format!(
            "the query's database had sent nothing for {} s when `{limit}` expired",
            silence.as_secs()
        )),
        None => CallError::TimedOut { seconds: timeout.as_secs(), limit },
    }
}

/// The error for a plugin that reported success although a host call had failed.
fn ignored_fault(fault: &HostCallFault) -> CallError {
    match fault.clone() {
        HostCallFault::Host { what, remedy } => CallError::Host { what, remedy },
        HostCallFault::Rows { what } => {
            CallError::Broke { what: format!("it reported success although rows are missing: {what}") }
        }
    }
}

/// The host's own fault during the call, if any. It explains a failure better than the plugin can.
fn host_fault(state: &State) -> Option<CallError> {
    match state.fault()? {
        HostCallFault::Host { what, remedy } => Some(CallError::Host { what: what.clone(), remedy: *remedy }),
        HostCallFault::Rows { .. } => None,
    }
}

fn failed(state: &State, stop: Option<&CancellationToken>, failure: Failure) -> CallError {
    if matches!(failure, Failure::Stopped) && stop.is_some_and(CancellationToken::is_cancelled) {
        return CallError::Stopped;
    }
    if let Some(host_fault) = host_fault(state) {
        return host_fault;
    }
    let (kind, text) = typed_failure(failure);
    CallError::Failed { kind, text: state.safe_text(&text) }
}

fn trapped(state: &mut State, error: &wasmtime::Error) -> CallError {
    match error.downcast_ref::<HostTrap>() {
        Some(HostTrap::Limit { limit, detail }) => return CallError::Limit { limit: *limit, detail: detail.clone() },
        Some(HostTrap::Host(what)) => return CallError::host(what.as_str()),
        None => {}
    }
    if let Some(full) = error.downcast_ref::<PoolConcurrencyLimitError>() {
        return CallError::host(format!("{full}; lower [worker] concurrency"));
    }
    if error.downcast_ref() == Some(&rustix::io::Errno::NOMEM) {
        return CallError::host(
            "the system refused memory; raise the host's limit (`ulimit -v` must be 7 GiB or more), or lower [worker] concurrency",
        );
    }
    // A plugin that does not handle errors traps at the first failed host call.
    if let Some(host_fault) = host_fault(state) {
        return host_fault;
    }
    let trap = match error.downcast_ref::<Trap>() {
        Some(Trap::StackOverflow) => {
            return CallError::Limit {
                limit: LimitKind::Stack,
                detail: "its function calls were nested too deeply".to_owned(),
            };
        }
        // A plugin's stack lies at the bottom of its memory, so an overflow causes this trap.
        Some(trap @ Trap::MemoryOutOfBounds) => {
            format!("{trap} (function calls that are nested too deeply also end like this)")
        }
        Some(trap) => trap.to_string(),
        None => one_line(&error.root_cause().to_string()),
    };
    // Wasmtime has no public type for this error. A test checks the wording.
    if trap.contains("fuel allocated for hostcalls has been exhausted") {
        return CallError::Limit {
            limit: LimitKind::HostCall,
            detail: "one host call carried too many bytes; write in chunks".to_owned(),
        };
    }
    let message = match (state.last_error().map(|logged| exception_first(&logged)), error.downcast_ref()) {
        (Some(panic), Some(Trap::UnreachableCodeReached)) if panic.contains(" with overflow") => panic.replacen(
            " with overflow",
            " with overflow (a number does not fit its type; use i64 or i128 for sums, because usize has 32 bits in a plugin)",
            1,
        ),
        // A plugin that aborts has logged the reason, and the trap adds nothing to it.
        (Some(exception), Some(Trap::UnreachableCodeReached)) => exception,
        (Some(exception), _) => format!("{trap}\nits last logged error: {exception}"),
        (None, _) => trap,
    };
    CallError::Trapped { message: bounded_lines(&message) }
}
