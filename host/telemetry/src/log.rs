//! Writes the log, as text for people or as JSON for collectors.

use std::io::{self, IsTerminal as _};
use std::sync::OnceLock;

use serde_json::Value;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, reload};
use waybill_rules::shown;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    Json,
}

/// What every filter starts with. These libraries log handshakes and SQL text, so they stay quiet at any level unless a
/// filter names them. The result of a reload is always logged.
const USUAL: &str = "async_nats=error,opentelemetry=error,russh=error,russh_sftp=off,sqlx=error,wasmtime=error,\
    cranelift=error,waybill_service::reload=info";

type ReplaceFilter = Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>;

static REPLACE_FILTER: OnceLock<ReplaceFilter> = OnceLock::new();

/// A valid filter for the log.
pub struct LogFilter(EnvFilter);

impl LogFilter {
    /// `filter` has the syntax of `RUST_LOG`.
    pub fn parse(filter: &str) -> Result<Self, ParseError> {
        Self::parse_as_written(&without_library_warnings(filter))
    }

    fn parse_as_written(filter: &str) -> Result<Self, ParseError> {
        EnvFilter::try_new(format!("{USUAL},{}", with_crate_names(filter))).map(Self)
    }

    /// Replaces the filter of the log that [`start`] has started.
    pub fn apply(self) {
        if let Some(Err(error)) = REPLACE_FILTER.get().map(|replace| replace(self.0)) {
            tracing::error!(%error, "the log filter could not be changed");
        }
    }
}

/// Limits a plain `info` or `warn` in a filter to Waybill and its plugins. A library then logs only errors, unless the
/// filter names it, as in `info,sqlx=warn`.
pub fn without_library_warnings(filter: &str) -> String {
    let (levels, others): (Vec<&str>, Vec<&str>) =
        filter.split(',').partition(|part| matches!(part.trim().to_lowercase().as_str(), "info" | "warn"));
    // The level goes first, because a later directive for the same target replaces an earlier one.
    let own = levels.last().map(|level| format!("error,waybill={0},guest={0}", level.trim()));
    own.as_deref().into_iter().chain(others).collect::<Vec<_>>().join(",")
}

/// Starts logging to standard error. `filter` has the syntax of `RUST_LOG`; an invalid one falls back to `info`.
pub fn start(format: LogFormat, filter: &str) {
    let (filter, wrong) = match LogFilter::parse_as_written(filter) {
        Ok(LogFilter(filter)) => (filter, None),
        Err(error) => (EnvFilter::new(format!("{USUAL},{}", without_library_warnings("info"))), Some(error)),
    };
    let (filter, handle) = reload::Layer::new(filter);
    let colours = std::io::stderr().is_terminal();
    let lines =
        tracing_subscriber::fmt::layer().with_ansi(colours).with_writer(LogWriter { format, level: Level::INFO });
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
    let mut causes = Vec::new();
    for cause in chain.map(ToString::to_string) {
        // sqlx adds a line number of PostgreSQL's own source to a message, and repeats the message as its cause.
        if let Some(message) = cause.strip_prefix("error returned from database: ") {
            causes.push(message.rsplit_once(" at line ").map_or(message, |(text, _)| text).to_owned());
            break;
        }
        causes.push(cause);
    }
    causes.join(": ")
}

/// Sanitises each entry with `waybill_rules::shown` and writes it to standard error. Each write is one whole entry.
#[derive(Clone, Copy)]
struct LogWriter {
    format: LogFormat,
    level: Level,
}

impl MakeWriter<'_> for LogWriter {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        *self
    }

    fn make_writer_for(&self, entry: &Metadata<'_>) -> Self {
        Self { level: *entry.level(), ..*self }
    }
}

impl io::Write for LogWriter {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        let text = sanitised(self.format, &crate::masking::masked(&String::from_utf8_lossy(entry)));
        io::stderr().write_all(waybill_systemd::with_priority(self.level, text).as_bytes())?;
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
    fn a_database_error_loses_the_text_that_its_driver_adds() {
        let error = io::Error::other("error returned from database: disk full at line 3891");
        assert_eq!(error_chain(&error), "disk full");
    }

    #[test]
    fn an_entry_is_neither_reversed_nor_huge_and_json_stays_json() {
        let entry = format!("{}\n", serde_json::json!({ "why": "\u{202e}".repeat(100_000), "job": 7 }));
        for format in [LogFormat::Text, LogFormat::Json] {
            let entry = sanitised(format, &entry);
            assert!(entry.is_ascii() && entry.len() < 20_000 && entry.ends_with("}\n"), "{entry}");
        }
        assert_eq!(serde_json::from_str::<Value>(&sanitised(LogFormat::Json, &entry)).unwrap()["job"], 7);
    }

    /// Whether a filter logs a slow statement, another library's warning, and Waybill's own information.
    fn logged(filter: &str) -> [bool; 3] {
        let subscriber = tracing_subscriber::registry().with(LogFilter::parse(filter).unwrap().0);
        tracing::subscriber::with_default(subscriber, || {
            [
                tracing::enabled!(target: "sqlx::query", tracing::Level::WARN),
                tracing::enabled!(target: "any_library", tracing::Level::WARN),
                tracing::enabled!(target: "waybill_store", tracing::Level::INFO),
            ]
        })
    }

    #[test]
    fn library_warnings_are_logged_only_on_request() {
        assert_eq!(logged("info"), [false, false, true]);
        assert_eq!(logged("warn"), [false, false, false]);
        assert_eq!(logged("waybill=info,warn"), [false, false, true]);
        assert_eq!(logged("info,sqlx=warn"), [true, false, true]);
        assert_eq!(logged("debug"), [false, true, true]);
    }

    #[test]
    fn a_filter_by_a_path_of_the_library_finds_its_crate() {
        let filter = with_crate_names("warn,waybill::delivery::worker=debug,waybill::cli=info,waybill=warn");
        assert_eq!(filter, "warn,waybill_delivery::worker=debug,waybill::cli=info,waybill=warn");
    }
}
