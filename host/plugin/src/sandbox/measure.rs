//! Measures the time, memory and host calls of calls into plugins. Only rehearsals measure.
//!
//! A call updates its [`Usage`] while it runs, so a call that is dropped at its timeout is measured too.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use waybill_remote::RemoteError;

use crate::sandbox::baseline::BaselineTrial;
use crate::sandbox::call_error::CallError;
use crate::sandbox::reported::bounded_name;

/// The most requests that are listed for one call. Further requests are only counted.
const REQUESTS: usize = 200;

/// Collects the calls of one rehearsal. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Meter {
    calls: Arc<Mutex<Vec<CallMeasurement>>>,
    compute_limit: Option<Duration>,
}

/// The measurements of one finished call.
#[derive(Debug, Clone, Default)]
pub struct CallMeasurement {
    /// `build`, `final-name`, `baseline`, `deliver`, `observe`.
    pub call: &'static str,
    pub took: Duration,
    /// The peak of linear memory and scratch files together.
    pub memory_bytes: u64,
    /// How often each function of the host was called.
    pub host_calls: BTreeMap<&'static str, u64>,
    /// The plugin's requests to the partner's server, in order.
    pub requests: Vec<PluginRequest>,
    pub failed: Option<CallError>,
}

/// One request of a plugin to the partner's server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PluginRequest {
    pub call: &'static str,
    /// The name that the plugin passed, bounded in length.
    pub on: String,
    /// `None` if the request succeeded.
    pub refused: Option<RemoteError>,
}

impl Meter {
    /// A meter that ends each call which computes for longer than this. Waiting does not count.
    pub fn with_compute_limit(compute_limit: Option<Duration>) -> Self {
        Self { compute_limit, ..Self::default() }
    }

    /// The calls measured so far, in the order in which they ended.
    pub fn calls(&self) -> Vec<CallMeasurement> {
        locked(&self.calls).clone()
    }
}

/// The measurements of a running call.
#[derive(Debug, Clone, Default)]
pub(crate) struct Usage {
    so_far: Arc<Mutex<CallMeasurement>>,
    meter: Option<Meter>,
    pub(crate) trial: Option<BaselineTrial>,
}

impl Usage {
    pub(crate) fn new(call: &'static str, meter: Option<Meter>) -> Self {
        let so_far = Arc::new(Mutex::new(CallMeasurement { call, ..CallMeasurement::default() }));
        Self { so_far, meter, trial: None }
    }

    pub(crate) fn compute_limit(&self) -> Option<Duration> {
        self.meter.as_ref()?.compute_limit
    }

    pub(crate) fn memory(&self, bytes: usize) {
        if self.meter.is_some() {
            let mut so_far = locked(&self.so_far);
            so_far.memory_bytes = so_far.memory_bytes.max(bytes as u64);
        }
    }

    pub(crate) fn host_call(&self, function: &'static str) {
        if self.meter.is_some() {
            *locked(&self.so_far).host_calls.entry(function).or_default() += 1;
        }
    }

    pub(crate) fn request<T>(&self, call: &'static str, on: &str, answer: &Result<T, RemoteError>) {
        if self.meter.is_none() {
            return;
        }
        self.host_call(call);
        let mut so_far = locked(&self.so_far);
        if so_far.requests.len() < REQUESTS {
            let refused = answer.as_ref().err().cloned();
            so_far.requests.push(PluginRequest { call, on: bounded_name(on), refused });
        }
    }

    pub(crate) fn ended(&self, took: Duration, failed: Option<&CallError>) {
        if let Some((trial, error)) = self.trial.as_ref().zip(failed) {
            trial.note(error);
        }
        let Some(meter) = &self.meter else { return };
        let measured = CallMeasurement { took, failed: failed.cloned(), ..locked(&self.so_far).clone() };
        locked(&meter.calls).push(measured);
    }
}

/// Ignores poisoning, because no change under these locks can be left half done.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
