//! Logs: one line a transition, after its commit. Text for people at a terminal, JSON for collectors.

use std::io::IsTerminal as _;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::prelude::*;

/// How logs are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    Json,
}

/// Starts logging to standard error. `filter` is in the syntax of `RUST_LOG`; an unusable one is reported and `info` taken.
pub fn start(format: LogFormat, filter: &str) {
    // Host keys, handshakes and statements of the libraries are noise at `info`.
    let quiet = "async_nats=warn,opentelemetry=warn,russh=warn,russh_sftp=off,sqlx=warn,wasmtime=warn,cranelift=warn";
    let (filter, wrong) = match EnvFilter::try_new(format!("{quiet},{}", with_crate_names(filter))) {
        Ok(filter) => (filter, None),
        Err(error) => (EnvFilter::new(format!("{quiet},info")), Some(error)),
    };
    let colours = std::io::stderr().is_terminal();
    let lines = tracing_subscriber::fmt::layer().with_ansi(colours).with_writer(std::io::stderr);
    let lines = match format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    let (spans, failed) = match crate::trace::layer() {
        Ok(spans) => (spans, None),
        Err(error) => (None, Some(error)),
    };
    let started = tracing_subscriber::registry().with(spans).with(lines.with_filter(filter)).try_init();
    if let Some(error) = failed {
        tracing::error!(%error, "no traces are exported; check the variables OTEL_EXPORTER_OTLP_*");
    }
    if let (Ok(()), Some(error)) = (started, wrong) {
        tracing::warn!(%error, "the log filter cannot be used; logging at info");
    }
}

/// A filter may name a part of the host by its path in the library, `waybill::store`, which logs as `waybill_store`.
fn with_crate_names(filter: &str) -> String {
    filter.replace("waybill::", "waybill_").replace("waybill_cli", "waybill::cli")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_filter_by_a_path_of_the_library_finds_its_crate() {
        let filter = super::with_crate_names("warn,waybill::delivery::worker=debug,waybill::cli=info,waybill=warn");
        assert_eq!(filter, "warn,waybill_delivery::worker=debug,waybill::cli=info,waybill=warn");
    }
}
