//! `log`: writes a plugin's messages to the host's log, limited in length and number.

use super::{CallIdentity, State};
use crate::sandbox::bindings::log::{Host, Level};
use crate::sandbox::reported::one_line;

/// The most messages that are written for one call.
const MESSAGES: u32 = 200;
/// A longer line of a standard stream is cut at this length.
const LINE_BYTES: usize = 8192;

/// The start of the panic message that Python's runtime appends to a traceback. It is of no use to authors.
pub(super) const PYTHON_PANIC_START: &str = "\nthread '<unnamed>' ";

pub(super) struct Log {
    identity: CallIdentity,
    written: u32,
    dropped: u64,
    last_error: Option<String>,
    /// Errors that were logged after the limit on messages. They are redacted only if they are needed.
    unredacted: Vec<String>,
    /// The unfinished lines of standard output and standard error. They are bytes, because a write may end within a character.
    unfinished: [Vec<u8>; 2],
}

impl Log {
    pub(super) fn new(identity: CallIdentity) -> Self {
        Self {
            identity,
            written: 0,
            dropped: 0,
            last_error: None,
            unredacted: Vec::new(),
            unfinished: Default::default(),
        }
    }

    pub(super) fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    fn is_full(&self) -> bool {
        self.written >= MESSAGES
    }

    /// The message must already be redacted.
    fn write(&mut self, level: Level, message: String) {
        self.written += 1;
        self.emit(level, &one_line(&message));
        if level == Level::Error {
            self.last_error = Some(message);
        }
    }

    /// Writes a line of a standard stream. Lines of standard error are joined, to keep a traceback whole.
    fn write_line(&mut self, level: Level, line: String) {
        let before = if level == Level::Error { self.last_error.take() } else { None };
        self.write(level, line);
        if let Some(before) = before {
            self.last_error = self.last_error.take().map(|last| joined(before, &last));
        }
    }

    /// Counts a message that is over the limit. An error's text is kept unredacted, as it may be the last error.
    fn drop_message(&mut self, level: Level, message: &str, from_stream: bool) {
        self.dropped += 1;
        if level != Level::Error {
            return;
        }
        if !from_stream {
            self.last_error = None;
            self.unredacted.clear();
        }
        if self.unredacted.iter().map(String::len).sum::<usize>() < LINE_BYTES {
            let mut kept = super::beginning(message).to_owned();
            if kept.len() < message.len() {
                // The ellipsis makes the text long enough for redaction to see that it was cut.
                kept.push('…');
            }
            self.unredacted.push(kept);
        }
    }

    /// Buffers a piece of a standard stream, and returns the line if the piece ends it. The rest of a long line is
    /// dropped, because it could begin within a value, which redaction would not recognise.
    fn line(&mut self, level: Level, piece: &[u8]) -> Option<String> {
        let [output, error] = &mut self.unfinished;
        let line = if level == Level::Error { error } else { output };
        line.extend(piece.iter().take(LINE_BYTES.saturating_sub(line.len())));
        piece.ends_with(b"\n").then(|| String::from_utf8_lossy(&std::mem::take(line)).into_owned())
    }

    fn emit(&self, level: Level, message: &str) {
        let CallIdentity { partner, call, job, attempt } = &self.identity;
        match level {
            Level::Debug => tracing::debug!(target: "guest", %partner, call, %job, %attempt, guest = message),
            Level::Info => tracing::info!(target: "guest", %partner, call, %job, %attempt, guest = message),
            Level::Warn => tracing::warn!(target: "guest", %partner, call, %job, %attempt, guest = message),
            Level::Error => tracing::error!(target: "guest", %partner, call, %job, %attempt, guest = message),
        }
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        if self.dropped > 0 {
            let CallIdentity { partner, call, job, attempt } = &self.identity;
            tracing::warn!(%partner, call, %job, %attempt, dropped = self.dropped, "a plugin logged more than {MESSAGES} messages in one call; the rest were dropped");
        }
    }
}

fn joined(before: String, last: &str) -> String {
    if before.len() < LINE_BYTES { format!("{before}\n{last}") } else { before }
}

impl State {
    /// Logs the lines that a write to standard output (`Info`) or standard error (`Error`) completes.
    pub(super) fn log_printed(&mut self, level: Level, bytes: &[u8]) {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            if let Some(line) = self.log.line(level, piece).filter(|line| !line.trim().is_empty()) {
                self.log_message(level, line.trim_end(), true);
            }
        }
    }

    /// Logs what was printed without a line break, at the end of a call.
    pub(crate) fn finish_printing(&mut self) {
        self.log_printed(Level::Info, b"\n");
        self.log_printed(Level::Error, b"\n");
    }

    /// Logs a plugin's message or a line of its standard streams. The limit is checked before redacting, because
    /// redaction would otherwise make a flood of messages very expensive.
    pub(super) fn log_message(&mut self, level: Level, message: &str, from_stream: bool) {
        if self.log.is_full() {
            self.log.drop_message(level, message, from_stream);
            return;
        }
        let message = self.safe_lines(message);
        if from_stream {
            self.log.write_line(level, message);
        } else {
            self.log.write(level, message);
        }
    }

    /// Redacts the last error. Call this before newer rows displace the values that it may quote.
    pub(super) fn redact_last_error(&mut self) {
        for message in std::mem::take(&mut self.log.unredacted) {
            let message = self.safe_lines(&message);
            self.log.last_error = Some(match self.log.last_error.take() {
                Some(before) => joined(before, &message),
                None => message,
            });
        }
    }
}

impl Host for State {
    async fn write(&mut self, level: Level, message: String) -> wasmtime::Result<()> {
        self.usage.host_call("log.write");
        self.log_message(level, &message, false);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use waybill_source::Value;

    use super::*;

    fn row(text: &str) -> Vec<Vec<Value>> {
        vec![vec![Value::Text(text.to_owned())]]
    }

    #[test]
    fn plg_08_the_last_error_is_free_of_data_also_past_the_last_message_that_is_written() {
        let mut state = State::for_test();
        Arc::make_mut(&mut state.redaction).remember(&[], &row("Anna Lindqvist"));
        for _ in 0..MESSAGES {
            state.log_message(Level::Error, "what came before", false);
        }
        state.log_message(Level::Error, "not Anna Lindqvist", false);
        state.log_message(Level::Info, "and not this", false);
        assert_eq!(state.log.dropped, 2);
        // Once newer values have displaced the old ones, the error could no longer be redacted.
        state.redact_last_error();
        Arc::make_mut(&mut state.redaction).remember(&[], &row(&"x".repeat(2 << 20)));
        assert_eq!(state.last_error().as_deref(), Some("not (a value)"));
        for line in ["Traceback:", "Anna Lindqvist"] {
            state.log_message(Level::Error, line, true);
        }
        assert_eq!(state.last_error().as_deref(), Some("not (a value)\nTraceback:\nAnna Lindqvist"));
    }

    #[test]
    fn plg_08_what_is_printed_is_free_of_data_however_it_is_split() {
        let mut state = State::for_test();
        Arc::make_mut(&mut state.redaction).remember(&[], &row("Åsa Lindqvist\r\nStorgatan 1"));
        for byte in "to Åsa Lindqvist\r\nStorgatan 1, today".bytes() {
            state.log_printed(Level::Error, &[byte]);
            state.log_printed(Level::Info, b".");
        }
        state.finish_printing();
        assert_eq!(state.last_error().as_deref(), Some("to (a value)\n(a value), today"));
        let before = state.log.written;
        state.log_printed(Level::Error, &[b'x'; LINE_BYTES + 1]);
        state.log_printed(Level::Error, b"Lindqvist\n");
        assert_eq!(state.log.written, before + 1);
        assert!(!state.last_error().unwrap().contains("Lindqvist"));
    }

    #[test]
    fn plg_07_of_a_traceback_the_runtimes_own_end_is_left_out() {
        let mut state = State::for_test();
        for line in [
            "Traceback (most recent call last):",
            "  File \"builder.py\", line 7, in build",
            "ValueError: no amount",
            "thread '<unnamed>' (1) panicked at runtime/src/lib.rs:1293:29:",
            "Python function threw an unexpected exception",
            "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace",
        ] {
            state.log_message(Level::Error, line, true);
        }
        let kept = state.last_error().unwrap();
        assert!(kept.starts_with("Traceback") && kept.ends_with("\nValueError: no amount"), "{kept}");
    }

    #[test]
    fn plg_03_what_is_kept_of_a_flood_of_errors_is_bounded() {
        let mut state = State::for_test();
        for _ in 0..10_000 {
            state.log_message(Level::Error, &"x".repeat(10_000), true);
        }
        let bytes: usize = state.log.unredacted.iter().map(String::len).sum();
        assert!(bytes <= LINE_BYTES + 2000, "{bytes}");
    }

    #[test]
    fn plg_08_a_text_that_is_cut_shows_no_half_of_a_value() {
        let mut state = State::for_test();
        let value = (0..100).map(|number| format!("{number:02x}")).collect::<Vec<_>>().concat();
        Arc::make_mut(&mut state.redaction).remember(&[], &row(&value));
        let kept = state.safe_text(&format!("{}{value}", value.repeat(9)));
        assert_eq!(kept, "(a value)");
        let kept = state.safe_text(&format!("{}{value}", "a".repeat(1900)));
        assert!(kept.starts_with("aaa") && !kept.contains("00"), "{kept}");
        let text = format!("{} {value}", value.repeat(9));
        assert_eq!(state.safe_text(&text), "…");
        for _ in 0..=MESSAGES {
            state.log_message(Level::Error, &text, false);
        }
        assert_eq!(state.last_error().as_deref(), Some("…"));
    }
}
