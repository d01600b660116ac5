//! A destination plugin's report, bounded in size. It is stored beside the host's own observations and is never proof.

use serde::Serialize;
use waybill_rules::job::facts::Listing;

/// What `deliver` or `observe` returned.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct PluginReport {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listing: Option<Listing>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledgment: Option<ReportedAcknowledgment>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub auxiliary: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extra: Vec<(String, String)>,
}

/// An acknowledgment as the plugin read it; the host reads and matches the file again by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ReportedAcknowledgment {
    pub name: String,
    pub delivery_key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    pub says: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extra: Vec<(String, String)>,
}

/// The most characters that are kept of a plugin's text.
const TEXT_CHARACTERS: usize = 500;
/// The most characters that are kept of a name: twice what file systems allow for one path segment.
const NAME_CHARACTERS: usize = 512;
/// The most entries that are kept of a list. The plugin interface documents this limit.
pub(crate) const ENTRIES: usize = 16;

/// Reduces a plugin's text to one line of bounded length, without control characters.
pub(crate) fn bounded(text: &str) -> String {
    one_line(&bounded_lines(text))
}

/// Like [`bounded`], but keeps line breaks.
pub(crate) fn bounded_lines(text: &str) -> String {
    shorten(text, TEXT_CHARACTERS)
}

pub(crate) fn one_line(text: &str) -> String {
    text.replace('\n', " ")
}

/// Like [`bounded`], with the limit for names.
pub(crate) fn bounded_name(name: &str) -> String {
    one_line(&shorten(name, NAME_CHARACTERS))
}

/// Converts the first [`ENTRIES`] entries of a list and drops the rest.
pub(crate) fn bounded_list<T, U>(list: Vec<T>, convert: impl FnMut(T) -> U) -> Vec<U> {
    list.into_iter().take(ENTRIES).map(convert).collect()
}

fn shorten(text: &str, most: usize) -> String {
    let mut characters = text.chars().map(|c| if c.is_control() && c != '\n' { ' ' } else { c });
    let mut kept: String = characters.by_ref().take(most).collect();
    if characters.next().is_some() {
        kept.push('…');
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugins_text_is_one_bounded_line() {
        assert_eq!(bounded("a\nb\u{1b}[31m"), "a b [31m");
        assert_eq!(bounded_lines("a\r\nb\u{1b}[31m"), "a \nb [31m");
        assert_eq!(bounded_name("a\nb"), "a b");
        let long = bounded(&"ä".repeat(10_000));
        assert_eq!(long.chars().count(), TEXT_CHARACTERS + 1);
        assert!(long.ends_with('…'));
        let (text, name) = ("ä".repeat(TEXT_CHARACTERS), "ä".repeat(NAME_CHARACTERS));
        assert_eq!(bounded(&text), text);
        assert_eq!(bounded(&format!("{text}ä")), format!("{text}…"));
        assert_eq!(bounded_name(&name), name);
        assert_eq!(bounded_name(&format!("{name}ä")), format!("{name}…"));
        assert_eq!(bounded_list((0..=ENTRIES).collect(), |n| n).len(), ENTRIES);
    }
}
