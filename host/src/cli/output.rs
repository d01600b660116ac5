//! What commands print: text for people, JSON for scripts, and one format for all errors. An "answer" here is a command's
//! result, not a partner's answer.

use std::io::{IsTerminal as _, Write as _};
use std::sync::LazyLock;
use std::time::Duration;

use comfy_table::{ColumnConstraint, ContentArrangement, Table, presets};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use serde_json::{Value, json};
use waybill_api::requests::fields::Done;
use waybill_operations::RefusalKind;
use waybill_operations::actions::command_line::document;
use waybill_rules::shown::{shown, visible_json, without_marks};

use super::arguments::UsageError;

const NAME_FLAG: &str = " --as YOU";

/// True if the environment provides the user's name, so that suggested commands need no `--as`.
static HAS_NAME: LazyLock<bool> = LazyLock::new(|| waybill_service::config::variable("WAYBILL_AS").is_some());

/// Where a command's answer goes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Output {
    json: bool,
}

impl Output {
    pub const fn new(json: bool) -> Self {
        Self { json }
    }

    /// True if the reader is a script.
    pub const fn is_json(self) -> bool {
        self.json
    }

    /// Prints the answer: the value for scripts, the text for people.
    pub fn answer<T: Serialize>(self, value: &T, text: impl FnOnce() -> String) -> anyhow::Result<()> {
        if self.json { exact_line(&serde_json::to_string_pretty(&document(value)?)?) } else { line(text().trim_end()) }
    }

    /// Prints one line for people only.
    pub fn say(self, text: &str) -> anyhow::Result<()> {
        if self.json { Ok(()) } else { line(text) }
    }

    /// Prints a line beside the answer. Scripts get it on standard error, so that their answer keeps its form.
    pub fn remark(self, text: &str) -> anyhow::Result<()> {
        if self.json {
            self.notice(text);
        }
        self.say(text)
    }

    /// Prints how a command ended: a code for scripts, and a sentence that says what to do next. `about`: what else scripts read.
    pub fn outcome(self, outcome: &str, sentence: &str, about: Value) -> anyhow::Result<()> {
        let mut document = json!({ "outcome": outcome, "sentence": sentence });
        if let (Value::Object(document), Value::Object(about)) = (&mut document, about) {
            document.extend(about);
        }
        self.answer(&document, || format!("{outcome}: {sentence}"))
    }

    /// Prints the outcome of a request, with `more` after its sentence.
    pub fn done<T: Serialize>(self, done: &Done<T>, more: &str) -> anyhow::Result<Ended> {
        self.outcome(&done.outcome, &format!("{}{more}", done.sentence), serde_json::to_value(&done.about)?)?;
        Ok(Ended::Done)
    }

    /// Prints something besides the answer, on standard error. Nothing is left to do if that is closed.
    pub fn notice(self, text: &str) {
        let text = if self.json { for_scripts(&json!({ "notice": text })) } else { for_people(text) };
        let _ = writeln!(std::io::stderr().lock(), "{text}");
    }

    /// Prints one of many results, each on its own line. Returns false once the output has been closed, so that the caller
    /// can stop.
    pub fn follow<T: Serialize>(self, value: &T, text: impl FnOnce() -> String) -> anyhow::Result<bool> {
        let text = if self.json { for_scripts(&document(value)?) } else { for_people(&text()) };
        match written(&text) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Shows what is under way and for how long, until it is dropped. It is drawn on standard error, and only on a terminal.
    pub fn spinner(self, what: &'static str) -> ProgressBar {
        let spinner = if self.json { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
        if let Ok(style) = ProgressStyle::with_template("{spinner} {msg} ({elapsed_precise})") {
            spinner.set_style(style);
        }
        if !spinner.is_hidden() {
            spinner.set_message(what);
            spinner.enable_steady_tick(Duration::from_millis(120));
        }
        spinner
    }

    /// Refuses a command that would have to ask, if nobody can answer.
    pub fn require_terminal(self) -> Result<(), UsageError> {
        if self.json || !std::io::stdin().is_terminal() {
            let advice = "cannot ask for confirmation without a terminal; list the jobs with --dry-run and \
             name them, or add --yes";
            return Err(UsageError(advice.to_owned()));
        }
        Ok(())
    }

    /// Asks a question to which the answer is no, unless the person types yes.
    pub fn confirms(self, question: &str) -> anyhow::Result<bool> {
        self.say(&format!("{question} [y/N]"))?;
        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer)?;
        Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
    }

    /// Prints an error with its causes. Nothing is left to do if standard error is closed too.
    pub fn error(self, error: &anyhow::Error) {
        let mut causes: Vec<String> = error.chain().map(ToString::to_string).collect();
        // A library that repeats its cause in its own text would say everything twice.
        causes.dedup_by(|cause, before| before.ends_with(cause.as_str()));
        let text = if self.json {
            for_scripts(&json!({ "error": causes.join(": ") }))
        } else {
            for_people(&format!("error: {}", causes.join(": ")))
        };
        let _ = writeln!(std::io::stderr().lock(), "{}", waybill_systemd::with_priority(tracing::Level::ERROR, text));
    }
}

/// Prints a line for people on standard output.
pub(super) fn line(text: &str) -> anyhow::Result<()> {
    exact_line(&for_people(text))
}

/// Prints JSON or a script, of which nothing may be left out.
pub(super) fn exact_line(text: &str) -> anyhow::Result<()> {
    match written(&visible_json(text)) {
        // The program that reads the output has exited, as `head` does. There is nowhere to report that.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        other => Ok(other?),
    }
}

/// Prints the content of a file exactly, unless it goes to a terminal.
pub(super) fn file(content: &str) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    if out.is_terminal() {
        return line(content.trim_end());
    }
    match out.write_all(content.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        other => Ok(other?),
    }
}

/// Makes text safe for a terminal. Parts of it come from outside, and a terminal obeys control characters.
fn for_people(text: &str) -> String {
    let text = if *HAS_NAME { without_name_flag(text) } else { text.to_owned() };
    let text = text.replace(|character: char| character.is_ascii_control() && !"\n\t".contains(character), " ");
    without_marks(&text).split('\n').map(shown).collect::<Vec<_>>().join("\n")
}

/// Removes `--as YOU` from suggested commands.
fn without_name_flag(text: &str) -> String {
    let mut parts = text.split(NAME_FLAG);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |kept, rest| {
        let is_placeholder = kept.contains("waybill ") && !rest.starts_with(char::is_alphanumeric);
        kept + if is_placeholder { "" } else { NAME_FLAG } + rest
    })
}

fn for_scripts(document: &Value) -> String {
    visible_json(&document.to_string()).into_owned()
}

fn written(text: &str) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{text}")?;
    out.flush()
}

/// How a command ended, for scripts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ended {
    Done,
    NotFound,
    Refused,
    TryAgain,
}

impl Ended {
    pub const fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::NotFound => 3,
            Self::Refused => 4,
            Self::TryAgain => 5,
        }
    }
}

impl From<RefusalKind> for Ended {
    fn from(kind: RefusalKind) -> Self {
        match kind {
            RefusalKind::NotFound => Self::NotFound,
            RefusalKind::Conflict | RefusalKind::Forbidden | RefusalKind::Invalid => Self::Refused,
            RefusalKind::TryAgain | RefusalKind::Unavailable => Self::TryAgain,
        }
    }
}

/// A table of at most 100 columns. Its first column, which people copy, is never wrapped.
pub(super) fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> Table {
    let mut table = Table::new();
    // The cells are filtered before the layout, which needs their final widths.
    let rows = rows.into_iter().map(|row| row.map(|cell| for_people(&cell)));
    table.load_style(presets::NOTHING).set_header(header.map(str::to_uppercase)).add_rows(rows);
    table
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_width(100)
        .set_constraints([ColumnConstraint::ContentWidth]);
    for (index, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, if index + 1 < N { 2 } else { 0 }));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::without_name_flag;

    #[test]
    fn only_the_placeholder_of_a_suggested_command_is_removed() {
        assert_eq!(without_name_flag("waybill partner run acme --as YOU --wait"), "waybill partner run acme --wait");
        for kept in ["waybill partner run acme --as YOUSSEF", "add --as YOU"] {
            assert_eq!(without_name_flag(kept), kept);
        }
    }
}
