//! One call into a plugin: bounded in time, stopped on request, and classified when it does not return.
//!
//! Three bounds work together: epochs make a computing guest yield, the timeout here drops the call, and `remote` bounds
//! each of its operations. Dropping a call drops only the waiting; a remote operation ends in its own task. The store is
//! thrown away whatever happened.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wasmtime::{Engine, PoolConcurrencyLimitError, Store, Trap};

use crate::sandbox::bindings::types::Failure;
use crate::sandbox::call_error::{CallError, Fault, HostTrap, LimitKind};
use crate::sandbox::component::one_line;
use crate::sandbox::exception::exception_first;
use crate::sandbox::reported::bounded_lines;
use crate::sandbox::worlds::{State, too_large, typed_failure};

/// Bytes that one host call or one returned value may carry out of a guest; wasmtime's default is 128 MiB.
/// The largest honest use is one chunk of output; the SDK writes 64 KiB.
const BYTES_A_HOST_CALL: usize = 4 << 20;

/// Live component-model handles in one call; wasmtime's default is 100,000. An honest guest holds a handful.
const HANDLES: usize = 256;

/// A call beyond those that the engine has room for waits, and its time begins afterwards.
static TURNS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(crate::sandbox::engine::calls_at_once()));

/// A store for one call. The epoch's deadline is set before instantiation, because a start function runs then.
pub(crate) fn store(engine: &Engine, state: State) -> Store<State> {
    let mut store = Store::new(engine, state);
    store.limiter(|state| &mut state.consumption);
    store.set_hostcall_fuel(BYTES_A_HOST_CALL);
    store.set_max_component_handles(HANDLES);
    store.set_epoch_deadline(1);
    store.epoch_deadline_async_yield_and_update(1);
    store
}

/// How long a call may take, and what else may end it.
pub(crate) struct Bounds<'a> {
    pub timeout: Duration,
    /// What the manifest calls it.
    pub limit: &'static str,
    /// None after cutoff 2: nothing but its limits ends such a call.
    pub stop: Option<&'a CancellationToken>,
}

/// Makes a call in its store and classifies its end. The state is handed back only with a result.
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
    let in_turn = async { (TURNS.acquire().await, tokio::time::timeout(bounds.timeout, call(store)).await) };
    // The turn lasts until the store is gone.
    let (_turn, done) = tokio::select! {
        biased;
        () = stopped => return Err(CallError::Stopped),
        done = in_turn => done,
    };
    let Ok((store, outcome)) = done else {
        if let Some(silence) = source_wait.silence(bounds.timeout) {
            return Err(CallError::host(format!(
                "the query's database had sent nothing for {} s when `{}` was used up",
                silence.as_secs(),
                bounds.limit
            )));
        }
        return Err(CallError::TimedOut { seconds: bounds.timeout.as_secs(), limit: bounds.limit });
    };
    let mut state = store.into_data();
    // A file that was cut is no result, even if the guest calls it one.
    if let Some(limit_bytes) = state.output().and_then(crate::sandbox::worlds::output::Output::exceeded_bytes) {
        return Err(CallError::Limit { limit: LimitKind::Output, detail: too_large(limit_bytes) });
    }
    match outcome {
        Ok(Ok(result)) => match state.fault() {
            None => Ok((state, result)),
            Some(fault) => Err(swallowed(fault)),
        },
        Ok(Err(failure)) => Err(failed(&state, bounds.stop, failure)),
        Err(error) => Err(trapped(&mut state, &error)),
    }
}

/// A guest called that a result which it made without what it had been told it could not have.
fn swallowed(fault: &Fault) -> CallError {
    match fault.clone() {
        Fault::Host { what, remedy } => CallError::Host { what, remedy },
        Fault::Rows { what } => {
            CallError::Broke { what: format!("it reported success although rows are missing: {what}") }
        }
    }
}

/// The host's fault that the guest was told of: it explains a call that did not return well better than the guest.
fn told(state: &State) -> Option<CallError> {
    match state.fault()? {
        Fault::Host { what, remedy } => Some(CallError::Host { what: what.clone(), remedy: *remedy }),
        Fault::Rows { .. } => None,
    }
}

fn failed(state: &State, stop: Option<&CancellationToken>, failure: Failure) -> CallError {
    if matches!(failure, Failure::Stopped) && stop.is_some_and(CancellationToken::is_cancelled) {
        return CallError::Stopped;
    }
    // Its failure only passes that on.
    if let Some(told) = told(state) {
        return told;
    }
    let (kind, text) = typed_failure(failure);
    CallError::Failed { kind, text: state.words(&text) }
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
    // A guest that takes every answer for a good one ends at the first that is none.
    if let Some(told) = told(state) {
        return told;
    }
    let trap = match error.downcast_ref::<Trap>() {
        Some(Trap::StackOverflow) => {
            return CallError::Limit {
                limit: LimitKind::Stack,
                detail: "its function calls were nested too deeply".to_owned(),
            };
        }
        // A guest's own stack lies at the bottom of its memory, so one that overflows ends here.
        Some(trap @ Trap::MemoryOutOfBounds) => {
            format!("{trap} (function calls that are nested too deeply also end like this)")
        }
        Some(trap) => trap.to_string(),
        None => one_line(&error.root_cause().to_string()),
    };
    // wasmtime has no public type for this one; a test holds the words.
    if trap.contains("fuel allocated for hostcalls has been exhausted") {
        return CallError::Limit {
            limit: LimitKind::HostCall,
            detail: "one host call carried too many bytes; write in chunks".to_owned(),
        };
    }
    let message = match (state.last_error().map(|logged| exception_first(&logged)), error.downcast_ref()) {
        // A guest that ends itself has said why, and the trap says only that it ended.
        (Some(exception), Some(Trap::UnreachableCodeReached)) => exception,
        (Some(exception), _) => format!("{trap}\nits last logged error: {exception}"),
        (None, _) => trap,
    };
    CallError::Trapped { message: bounded_lines(&message) }
}
