//! Starts the log.

use waybill_telemetry::log::LogFormat;

/// Starts logging to standard error. `filter` is in the syntax of `RUST_LOG`; an unusable one is reported and `info` taken.
pub fn start(format: LogFormat, filter: &str) {
    waybill_web::client::choose_tls_provider();
    waybill_telemetry::log::start(format, filter);
}
