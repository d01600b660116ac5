//! The phrases by which a stored message is recognized later.
//!
//! Databases and journals of earlier releases have these messages without a code, so **no phrase here may change**. The writer
//! and the reader of a message both take its phrase from here. A new decision needs a type or a code instead.

use uuid::Uuid;

use crate::attention::AttentionKind;

/// Followed by `(KIND): "MESSAGE"`. It introduces a plugin's own text, which may quote a row.
pub const PLUGIN_FAILED: &str = "the plugin failed";
/// Introduces the message of a plugin's crash, which may quote a row.
pub const PLUGIN_TRAPPED: &str = "the plugin trapped";
/// Introduces how a plugin broke the plugin interface, which may quote a row.
pub const PLUGIN_VIOLATED: &str = "the plugin violated";
/// The cause of a problem, in place of a plugin's own text about a build.
pub const PLUGIN_ERROR: &str = "The file could not be built, because a plugin reported an error.";

/// The same for a text about an upload.
pub const UPLOAD_FAILED: &str = "The upload failed.";

/// Followed by `"QUERY": WHY`.
pub const QUERY_REFUSED: &str = "the database refused the query";
/// The meaning of a SQLSTATE that Waybill has no description for.
pub const QUERY_FAILED: &str = "it failed";
/// Introduces a place in a query. What follows may quote a value.
pub const IN_LINE: &str = ", in line ";
/// Where to find a database's message that was left out.
pub const SERVER_LOG: &str = "database server's log";

/// Follows the folder that an upload or a publish needs.
pub const FOLDER_IS_MISSING: &str = "is missing: set the option make_directories";
/// Follows the delivery of ours that occupies a name.
pub const NAME_IS_OURS: &str = "already has the final name";
/// Begins the reason for which a destination needs attention after such a file.
pub const VANISHED: &str = "a file vanished when Waybill read it back";

/// Between a server and its reply.
pub const ANSWERED: &str = "answered";
/// Between a request and its reply.
pub const GOT: &str = "got";

/// True if a server did reply to a request that counts as unanswered, with a status that proves nothing.
pub fn quotes_a_reply(why: &str) -> bool {
    [ANSWERED, GOT].iter().any(|verb| why.contains(&format!(" {verb} ")))
}

const REFUSED_WITH_STATUS: &str = "server refused with status ";

/// How a plugin is told of a server's refusal. Most plugins pass this text on as their own failure.
pub fn refused_with_status(status: u32, words: &str) -> String {
    format!("the {REFUSED_WITH_STATUS}{status}: {words}")
}

/// The status and the server's text in a message that contains [`refused_with_status`].
pub fn parse_refused_with_status(text: &str) -> Option<(u32, &str)> {
    let (_, rest) = text.split_once(REFUSED_WITH_STATUS)?;
    let (status, words) = rest.split_once(": ")?;
    Some((status.parse().ok()?, words))
}

/// Introduces the partner's own text at the end of a message about an API's reply.
const WHICH_SAYS: &str = ", which says: ";

/// Adds the partner's own text, if there is any, to a message that ends with an API's reply.
pub fn with_partner_text(message: String, words: Option<&str>) -> String {
    words.into_iter().fold(message, |message, words| message + WHICH_SAYS + words)
}

/// Extracts the partner's text from a message made by [`with_partner_text`].
pub fn parse_partner_text(message: &str) -> Option<&str> {
    Some(message.split_once(WHICH_SAYS)?.1)
}

const FAILED_IMPORT: (&str, &str) = ("the import has failed (", "), and the partner may have kept some of its rows");

/// Begins the problem of an answer whose import has failed, perhaps halfway.
pub fn failed_import(words: &str) -> String {
    format!("{}{words}{}", FAILED_IMPORT.0, FAILED_IMPORT.1)
}

/// Extracts the partner's text from a message that begins with [`failed_import`].
pub fn parse_failed_import(problem: &str) -> Option<&str> {
    Some(problem.strip_prefix(FAILED_IMPORT.0)?.rsplit_once(FAILED_IMPORT.1)?.0)
}

pub fn missing_parameter(query: &str, name: &str) -> String {
    format!("the query {query:?} needs the parameter :{name}, which neither the plugin nor the job's scope provides")
}

/// The query and the parameter in a text of [`missing_parameter`].
pub fn parse_missing_parameter(text: &str) -> Option<(&str, &str)> {
    let (query, rest) = text.strip_prefix("the query \"")?.split_once("\" needs the parameter :")?;
    let (name, _) = rest.split_once(", which neither the plugin")?;
    (!query.contains('"') && !name.contains(' ')).then_some((query, name))
}

/// The parameter that a placeholder lacked. Built plugins have this text from [`crate::placeholders`].
pub fn parse_unfilled_placeholder(text: &str) -> Option<&str> {
    Some(text.split_once("} needs the parameter ")?.1.split_once(", which the job's scope does not have")?.0)
}

/// True if a plugin's message is about one of its settings. Built plugins have this text from their library.
pub fn is_about_a_setting(text: &str) -> bool {
    text.starts_with("the setting ")
}

/// Begins the remark on a return's amount, which Waybill appends in parentheses to the bank's own reason.
pub const BANK_BOOKED: &str = "the bank booked";
/// Begins that remark if the bank's entry has no amount.
pub const BANK_GIVES_NO_AMOUNT: &str = "the bank gives no amount";

/// Divides a stored reason into the bank's own words and Waybill's remark on the amounts, if it has one.
pub fn split_remark_on_amounts(reason: &str) -> (&str, Option<&str>) {
    let start =
        [BANK_BOOKED, BANK_GIVES_NO_AMOUNT].iter().filter_map(|phrase| reason.rfind(&format!("({phrase}"))).max();
    let Some((theirs, ours)) = start.and_then(|start| reason.split_at_checked(start)) else { return (reason, None) };
    let ours = ours.trim_start_matches('(');
    (theirs.trim_end(), Some(ours.strip_suffix(')').unwrap_or(ours)))
}

/// The subjects under which releases up to 0.5.0 may have stored the snooze of a finding with this wording.
pub fn subjects_of_old_snooze<'a>(check: &AttentionKind, wording: &'a str) -> impl Iterator<Item = &'a str> + use<'a> {
    use AttentionKind::{AnswerNeedsPerson, RowsHeld, RowsQuestion, SmallExport};
    // Version 0.5.0 worded some findings of these checks without the cause at their end.
    let lacked_cause = matches!(check, AnswerNeedsPerson | SmallExport | RowsHeld | RowsQuestion);
    let shorter = wording.rmatch_indices(": ").filter(move |_| lacked_cause).filter_map(|(end, _)| wording.get(..end));
    std::iter::once(wording).chain(shorter)
}

/// How a finding identifies a token. Snoozes are stored under the finding's text, so it has no other identity.
pub fn token_label(id: Uuid) -> String {
    format!("({:.8})", id.to_string())
}

pub fn is_about_token(finding: &str, id: Uuid) -> bool {
    finding.contains(&token_label(id))
}

/// How a stored message refers to another delivery.
pub fn with_job(delivery_key: &str, job: Uuid) -> String {
    format!("{delivery_key} (job {job})")
}

/// Divides a message into the text before the id of [`with_job`], that id, and the rest.
pub fn split_at_job(message: &str) -> Option<(&str, Uuid, &str)> {
    let (before, rest) = message.split_once(" (job ")?;
    let (id, after) = rest.split_once(')')?;
    Some((before, id.parse().ok()?, after))
}

/// What the stored errors of one cause have in common. `names` are the file name and the delivery key of this one.
pub fn without_particulars(error: &str, names: &[&str]) -> String {
    // A key such as `a` also occurs within ordinary words, so it counts only where no letter is next to it.
    let has_name = |word: &str, name: &str| {
        word.split_once(name).is_some_and(|(before, after)| {
            !before.ends_with(char::is_alphabetic) && !after.starts_with(char::is_alphabetic)
        })
    };
    // Counts, times and ids differ from file to file. The code of a database's error is the cause itself.
    let is_figure =
        |word: &str| word.starts_with(char::is_numeric) || word.chars().filter(char::is_ascii_digit).count() >= 4;
    let is_own = |word: &str, before: &str| {
        (is_figure(word) && before != "SQLSTATE") || names.iter().any(|name| has_name(word, name))
    };
    let with_word_before = error.split_whitespace().zip(std::iter::once("").chain(error.split_whitespace()));
    let words: Vec<_> = with_word_before.filter(|(word, before)| !is_own(word, before)).map(|(word, _)| word).collect();
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_differ_by_their_codes_and_names_but_not_by_counts_and_times() {
        let is_same = |one, other| without_particulars(one, &[]) == without_particulars(other, &[]);
        assert!(is_same(
            "Row 17 is too late at 06:00:01Z for a-20261224.csv.",
            "Row 3 is too late at 06:10:00Z for a-20261225.csv."
        ));
        assert!(!is_same("It failed with SQLSTATE 42P01.", "It failed with SQLSTATE 42704."));
        assert!(!is_same("The column line1 is missing.", "The column line2 is missing."));
    }
}
