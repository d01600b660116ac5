//! The worker's metrics.

use std::time::Duration;

use waybill_attempt::LastWrite;
use waybill_plugin::{Destination, Registry};
use waybill_telemetry::metric::{ATTEMPT_SECONDS, ATTEMPTS, LEASES_LOST};

const OUTCOMES: [&str; 7] = ["Completed", "Failed", "OutcomeUnknown", "Stopped", "Queued", "LeaseLost", "Unwritten"];

/// Creates the counters of every served destination at zero, so that their first increase shows.
pub fn register_metrics(registry: &Registry) {
    for destination in registry.bundles().iter().flat_map(|bundle| &bundle.destinations) {
        for outcome in OUTCOMES {
            metrics::counter!(ATTEMPTS, &labels(destination, outcome)).increment(0);
        }
    }
}

pub(crate) fn attempt_ended(destination: &Destination, last_write: &LastWrite, took: Duration) {
    let outcome = match last_write {
        LastWrite::Written(status) => status.as_str(),
        LastWrite::NotOwner => "LeaseLost",
        LastWrite::Unwritten { .. } => "Unwritten",
    };
    metrics::counter!(LEASES_LOST).increment(matches!(last_write, LastWrite::NotOwner).into());
    metrics::counter!(ATTEMPTS, &labels(destination, outcome)).increment(1);
    metrics::histogram!(ATTEMPT_SECONDS, &labels(destination, outcome)).record(took);
}

fn labels(destination: &Destination, outcome: &str) -> [(&'static str, String); 3] {
    let tenant = destination.tenant_name.clone().unwrap_or_else(|| destination.tenant.to_string());
    [("tenant", tenant), ("destination", destination.name.clone()), ("outcome", outcome.to_owned())]
}
