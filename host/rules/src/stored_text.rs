//! The phrases by which a stored message is recognized later.
//!
//! Databases and journals of earlier releases have these messages without a code, so **no phrase here may change**. The writer
//! and the reader of a message both take its phrase from here. A new decision needs a type or a code instead.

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
/// Why a file awaits an approval, followed by the earlier delivery.
pub const SAME_CONTENT: &str = "the same content as the delivery";
/// Why a file awaits an approval, or has needed one, after a signer's key was revoked.
pub const UNTRUSTED_BUNDLE: &str = "built under a bundle that is no longer trusted";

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
