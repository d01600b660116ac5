//! What version 0.2.0 exported as `waybill::telemetry`.

pub use waybill_telemetry::log::LogFormat;

pub use crate::logging::start;
