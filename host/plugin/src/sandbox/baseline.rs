//! A trial with Winch, wasmtime's baseline compiler, which spares an author the wait for an interpreter to be optimised.
//!
//! Its code gives the same results, but is slower and needs more stack. So a trial that reaches such a limit says nothing
//! about a host, and must be repeated with the optimising compiler.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::sandbox::call_error::{CallError, LimitKind};

/// A component below this size is optimised in a few seconds. One that contains an interpreter is larger than 10 MiB.
pub(crate) const LARGE_BYTES: usize = 4 << 20;
/// The start of the trap's message when a call exceeds a test's limit on computing time.
pub(crate) const STILL_COMPUTING: &str = "it was still computing after";

/// Records whether the baseline compiler may have caused a failure. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct BaselineTrial(Arc<AtomicBool>);

impl BaselineTrial {
    pub fn is_inconclusive(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn note(&self, error: &CallError) {
        let depends_on_the_compiler = match error {
            CallError::TimedOut { .. } | CallError::Limit { limit: LimitKind::Stack, .. } => true,
            CallError::Trapped { message } => message.starts_with(STILL_COMPUTING),
            _ => false,
        };
        self.0.fetch_or(depends_on_the_compiler, Ordering::Relaxed);
    }
}
