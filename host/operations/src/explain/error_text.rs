//! Turns the error texts that attempts have recorded into plain sentences.
//!
//! The database keeps each text as it was written, also by earlier releases, so the rewording happens when it is read.
//! A text that this module does not recognize is shown unchanged.

use waybill_rules::stored_text::{
    IN_LINE, PLUGIN_FAILED, PLUGIN_TRAPPED, PLUGIN_VIOLATED, QUERY_FAILED, QUERY_REFUSED, parse_missing_parameter,
    parse_unfilled_placeholder, split_at_job,
};

use crate::text::words::{sentence, shortened};

/// The most words that a short sentence quotes from an error.
const MOST_WORDS: usize = 28;
/// What introduces a text that a plugin has written.
const PLUGINS_WORDS: [&str; 3] = [PLUGIN_FAILED, PLUGIN_TRAPPED, PLUGIN_VIOLATED];

/// The whole error, without the frame that the host puts around a plugin's message.
pub(super) fn in_full(recorded: &str) -> String {
    let text = plugins_message(recorded).unwrap_or_else(|| recorded.to_owned());
    match parse_missing_parameter(&text) {
        Some((query, name)) => format!("the parameter {name} is missing: the query \"{query}\" needs it"),
        None => text,
    }
}

/// The error in one short sentence, without the advice that follows it.
pub(super) fn in_short(recorded: &str) -> String {
    let text = without_job_id(in_full(recorded));
    query_failure(&text).unwrap_or_else(|| {
        let is_from_plugin = PLUGINS_WORDS.iter().any(|words| recorded.contains(words));
        let text = if is_from_plugin { &text } else { before(before(before(&text, "; "), ". "), " (SQLSTATE ") };
        sentence(&shortened(text, MOST_WORDS))
    })
}

/// Like [`in_short`], but `None` if a plugin wrote the text, because it may then quote a row.
pub(super) fn without_values(recorded: &str) -> Option<String> {
    if !PLUGINS_WORDS.iter().any(|words| recorded.contains(words)) {
        return Some(in_short(recorded));
    }
    // A plugin passes the host's errors about queries on. Only the host's own part of such a text is kept.
    let text = plugins_message(recorded)?;
    match parse_missing_parameter(&text) {
        Some(_) => Some(in_short(recorded)),
        None => query_failure(before(&text, IN_LINE)),
    }
}

/// The parameter that a query or a name needed and did not get, if that is the recorded error.
pub(super) fn parameter_missing_in(recorded: &str) -> Option<String> {
    let text = plugins_message(recorded)?;
    let of_query = parse_missing_parameter(&text).map(|(_, name)| name);
    of_query.or_else(|| parse_unfilled_placeholder(&text)).map(str::to_owned)
}

/// Rewords the error of a query that its database refused.
fn query_failure(text: &str) -> Option<String> {
    let (query, why) = text.strip_prefix(QUERY_REFUSED)?.trim_start().split_once(": ")?;
    Some(sentence(&match why.split_once(" (SQLSTATE ") {
        Some((QUERY_FAILED, code)) => format!("the query {query} failed with SQLSTATE {}", before(code, ")")),
        Some((meaning, _)) => format!("the query {query} failed: {meaning}"),
        None => format!("the query {query} failed: {}", shortened(before(why, "; "), MOST_WORDS)),
    }))
}

/// The message in `the plugin failed (KIND): "MESSAGE"`.
fn plugins_message(recorded: &str) -> Option<String> {
    let (_, quoted) = recorded.strip_prefix(PLUGIN_FAILED)?.split_once("): \"")?;
    let mut characters = quoted.strip_suffix('"').unwrap_or(quoted).chars().peekable();
    let mut message = String::new();
    while let Some(character) = characters.next() {
        // Other escapes stand for characters that cannot be shown, so they stay.
        let escaped = characters.next_if(|next| character == '\\' && ['"', '\\'].contains(next));
        message.push(escaped.unwrap_or(character));
    }
    Some(message).filter(|message| !message.trim().is_empty())
}

/// Leaves out a `(job ID)` that follows a delivery key.
fn without_job_id(text: String) -> String {
    split_at_job(&text).map(|(before, _, after)| format!("{before}{after}")).unwrap_or(text)
}

fn before<'a>(text: &'a str, mark: &str) -> &'a str {
    text.split_once(mark).map_or(text, |(start, _)| start)
}

#[cfg(test)]
mod tests {
    use waybill_plugin::{CallError, FailureKind};
    use waybill_source::SourceError;

    use super::*;

    fn passed_on(text: &dyn ToString) -> String {
        CallError::Failed { kind: FailureKind::Invalid, text: text.to_string() }.to_string()
    }

    #[test]
    fn whatever_a_plugin_writes_is_recognized_and_stays_out_of_messages() {
        use waybill_plugin::{CallError, FailureKind};
        let row = || "Ann Lee".to_owned();
        for error in [
            CallError::Failed { kind: FailureKind::Invalid, text: row() },
            CallError::Trapped { message: row() },
            CallError::Broke { what: row() },
        ] {
            assert_eq!(without_values(&error.to_string()), None, "{error}");
        }
    }

    #[test]
    fn the_hosts_errors_about_queries_become_plain_sentences_that_may_be_mailed() {
        let query = || "rows".to_owned();
        let refused = |why: &str| SourceError::Refused { query: query(), why: why.to_owned() };
        for (error, said) in [
            (refused("division by zero (SQLSTATE 22012); more"), "The query \"rows\" failed: division by zero."),
            (refused("it failed (SQLSTATE 54000); more"), "The query \"rows\" failed with SQLSTATE 54000."),
            (refused("column \"a\" does not exist"), "The query \"rows\" failed: column \"a\" does not exist."),
            (
                SourceError::MissingParameter { query: query(), parameter: "country".to_owned() },
                "The parameter country is missing: the query \"rows\" needs it.",
            ),
        ] {
            assert_eq!(in_short(&passed_on(&error)), said);
            assert_eq!(without_values(&passed_on(&error)).as_deref(), Some(said));
        }
    }

    #[test]
    fn a_plugins_own_words_are_shown_but_never_mailed() {
        let recorded = passed_on(&"row 3: \"DE\" is no country; see C:\\rules");
        assert_eq!(in_short(&recorded), "Row 3: \"DE\" is no country; see C:\\rules.");
        for recorded in [recorded, CallError::Trapped { message: "DE".to_owned() }.to_string()] {
            assert_eq!(without_values(&recorded), None);
        }
    }
}
