//! Writes the log, as text for people or as JSON for collectors.

use std::io::{self, IsTerminal as _};
use std::sync::OnceLock;

use serde_json::Value;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, reload};
use waybill_rules::shown;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    Json,
}

/// What every filter begins with. Host keys, handshakes and statements of the libraries are noise at `info`, and whoever asks
/// for a reload needs its result at any level.
const USUAL: &str = "async_nats=warn,opentelemetry=warn,russh=warn,russh_sftp=off,sqlx=warn,wasmtime=warn,cranelift=warn,\
    waybill_service::reload=info";

type ReplaceFilter = Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>;

static REPLACE_FILTER: OnceLock<ReplaceFilter> = OnceLock::new();

/// A valid filter for the log.
pub struct LogFilter(EnvFilter);

impl LogFilter {
    /// `filter` has the syntax of `RUST_LOG`.
    pub fn parse(filter: &str) -> Result<Self, ParseError> {
        EnvFilter::try_new(format!("{USUAL},{}", with_crate_names(filter))).map(Self)
    }

    /// Replaces the filter of the log that [`start`] has started.
    pub fn apply(self) {
        if let Some(Err(error)) = REPLACE_FILTER.get().map(|replace| replace(self.0)) {
            tracing::error!(%error, "the log keeps its earlier filter");
        }
    }
}

/// Starts logging to standard error. `filter` has the syntax of `RUST_LOG`; an invalid one falls back to `info`.
pub fn start(format: LogFormat, filter: &str) {
    let (filter, wrong) = match LogFilter::parse(filter) {
        Ok(LogFilter(filter)) => (filter, None),
        Err(error) => (EnvFilter::new(format!("{USUAL},info")), Some(error)),
    };
    let (filter, handle) = reload::Layer::new(filter);
    let colours = std::io::stderr().is_terminal();
    let lines = tracing_subscriber::fmt::layer().with_ansi(colours).with_writer(move || LogWriter(format));
    let lines = match format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    let (spans, failed) = match crate::trace::layer() {
        Ok(spans) => (spans, None),
        Err(error) => (None, Some(error)),
    };
    let started = tracing_subscriber::registry().with(spans).with(lines.with_filter(filter)).try_init();
    if started.is_ok() {
        REPLACE_FILTER.get_or_init(|| Box::new(move |filter: EnvFilter| handle.reload(filter)));
    }
    if let Some(error) = failed {
        tracing::error!(%error, "no traces are exported; check the variables OTEL_EXPORTER_OTLP_*");
    }
    if let (Ok(()), Some(error)) = (started, wrong) {
        tracing::warn!(%error, "the log filter cannot be used; logging at info");
    }
}

/// Returns an error and its causes on one line, separated by colons.
pub fn error_chain(error: &dyn std::error::Error) -> String {
    let chain = std::iter::successors(Some(error), |&error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Sanitises each entry with `waybill_rules::shown` and writes it to standard error. Each write is one whole entry.
struct LogWriter(LogFormat);

impl io::Write for LogWriter {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        io::stderr()
            .write_all(sanitised(self.0, &crate::masking::masked(&String::from_utf8_lossy(entry))).as_bytes())?;
        Ok(entry.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

fn sanitised(format: LogFormat, entry: &str) -> String {
    if format == LogFormat::Text {
        return shown::shown(entry);
    }
    match (entry.len() > shown::MOST_CHARACTERS).then(|| serde_json::from_str(entry)) {
        Some(Ok(mut document)) => {
            shorten_texts(&mut document);
            shown::visible_json(&format!("{document}\n")).into_owned()
        }
        Some(Err(_)) | None => shown::visible_json(entry).into_owned(),
    }
}

fn shorten_texts(document: &mut Value) {
    match document {
        Value::String(text) => *text = shown::shortened(text).into_owned(),
        Value::Array(items) => items.iter_mut().for_each(shorten_texts),
        Value::Object(fields) => fields.values_mut().for_each(shorten_texts),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// A filter may name a part of the host by its path in the library, `waybill::store`, which logs as `waybill_store`.
fn with_crate_names(filter: &str) -> String {
    filter.replace("waybill::", "waybill_").replace("waybill_cli", "waybill::cli")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_neither_reversed_nor_huge_and_json_stays_json() {
        let entry = format!("{}\n", serde_json::json!({ "why": "\u{202e}".repeat(100_000), "job": 7 }));
        for format in [LogFormat::Text, LogFormat::Json] {
            let entry = sanitised(format, &entry);
            assert!(entry.is_ascii() && entry.len() < 20_000 && entry.ends_with("}\n"), "{entry}");
        }
        assert_eq!(serde_json::from_str::<Value>(&sanitised(LogFormat::Json, &entry)).unwrap()["job"], 7);
    }

    #[test]
    fn a_filter_by_a_path_of_the_library_finds_its_crate() {
        let filter = with_crate_names("warn,waybill::delivery::worker=debug,waybill::cli=info,waybill=warn");
        assert_eq!(filter, "warn,waybill_delivery::worker=debug,waybill::cli=info,waybill=warn");
    }
}
