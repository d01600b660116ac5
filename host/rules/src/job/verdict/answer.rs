//! The text of a partner's answer: how it is encoded, and what an expression captured of it.

use std::borrow::Cow;

use encoding_rs::Encoding;
use regex::bytes::Captures;

use crate::answers::TieBy;
use crate::job::quotes::GROUPS;

/// Most characters of a partner's reason.
pub const REASON: usize = 200;

/// Converts a text with a byte order mark to UTF-8 without the mark. Any other text is returned unchanged.
pub fn without_mark(bytes: &[u8]) -> Cow<'_, [u8]> {
    let Some((encoding, mark)) = Encoding::for_bom(bytes) else { return Cow::Borrowed(bytes) };
    let (text, _) = encoding.decode_without_bom_handling(bytes.get(mark..).unwrap_or_default());
    Cow::Owned(text.into_owned().into_bytes())
}

/// The text that a group has captured. Control characters at its ends are padding, and are removed. A text with one
/// inside is ignored, because no key, attempt or digest contains one.
pub fn captured(found: &Captures<'_>, group: &str) -> Option<String> {
    let text = String::from_utf8_lossy(found.name(group)?.as_bytes());
    Some(text.trim_matches(char::is_control).to_owned()).filter(|text| !text.contains(char::is_control))
}

/// True if the match has an identifier that cannot be read. The file's name must not be used in its place.
pub fn is_garbled(found: &Captures<'_>) -> bool {
    ["key", "attempt", "sha256"]
        .into_iter()
        .chain(GROUPS.map(TieBy::code))
        .any(|group| found.name(group).is_some() && captured(found, group).is_none())
}

/// The partner's reason as a single line, whichever line endings the file has.
pub fn reason(found: &Captures<'_>) -> Option<String> {
    let text = String::from_utf8_lossy(found.name("reason")?.as_bytes()).into_owned();
    let blank = |character: char| character.is_whitespace() || character.is_control();
    let words: Vec<&str> = text.split(blank).filter(|word| !word.is_empty()).collect();
    (!words.is_empty()).then(|| words.join(" ").chars().take(REASON).collect())
}
