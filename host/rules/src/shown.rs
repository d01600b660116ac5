//! Makes untrusted text safe to display in a terminal, on a page of the console, or in the log.
//!
//! Keys, reasons, partners' answers and plugins' messages appear in the middle of our own sentences. A bidirectional
//! control character in one of them would reverse what follows, and a huge text would push everything else out of
//! sight. So the places that show text pass all of it through this module. What is stored, and what programs read as
//! JSON, stays exact.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Most characters of one line, or of one piece of text on a page. Our own longest sentences have about half as many.
pub const MOST_CHARACTERS: usize = 4000;

/// The text with its display control characters made visible, and without its middle if it is too long.
pub fn shown(text: &str) -> String {
    visible(&shortened(text)).into_owned()
}

/// Follows a backtick that is part of a quoted text. It is the word joiner, which has no width.
pub const LITERAL_MARK: char = '\u{2060}';

/// Prepares a key, a name or somebody's reason for its place in one of our sentences.
///
/// Our own commands are in backticks, and the console shows them as code. Nobody else's text may look like that.
pub fn literal(text: &str) -> String {
    without_marks(text).replace('`', &format!("`{LITERAL_MARK}"))
}

/// Undoes [`literal`], so that people copy a key exactly as it is.
pub fn without_marks(text: &str) -> String {
    text.replace(&format!("`{LITERAL_MARK}"), "`")
}

/// Writes each character that would affect the display of other text as its code point, such as `[U+202E]`.
pub fn visible(text: &str) -> Cow<'_, str> {
    replaced(text, "[U+", "]")
}

/// Makes those characters visible in a JSON document by writing them as escapes, which does not change its meaning.
pub fn visible_json(document: &str) -> Cow<'_, str> {
    replaced(document, "\\u", "")
}

/// Leaves out the middle of a text that is too long. Its end is kept, because our own sentence continues there.
pub fn shortened(text: &str) -> Cow<'_, str> {
    const KEPT_AT_EACH_END: usize = MOST_CHARACTERS / 4;
    let count = text.chars().count();
    if count <= MOST_CHARACTERS {
        return Cow::Borrowed(text);
    }
    let start: String = text.chars().take(KEPT_AT_EACH_END).collect();
    let end: String = text.chars().skip(count - KEPT_AT_EACH_END).collect();
    Cow::Owned(format!("{start} [{} characters omitted] {end}", count - 2 * KEPT_AT_EACH_END))
}

fn replaced<'a>(text: &'a str, before: &str, after: &str) -> Cow<'a, str> {
    if !text.contains(steers) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.chars().fold(String::new(), |mut result, character| {
        if steers(character) {
            // Writing to a string cannot fail.
            let _ = write!(result, "{before}{:04X}{after}", u32::from(character));
        } else {
            result.push(character);
        }
        result
    }))
}

/// Unicode's bidirectional controls, its line and paragraph separators, and the controls above ASCII that terminals obey.
const fn steers(character: char) -> bool {
    matches!(
        character,
        '\u{80}'..='\u{9f}' | '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steering_characters_become_visible_and_other_scripts_stay() {
        assert_eq!(shown("inv\u{202e}vsc.exe \u{2067}\u{9b}"), "inv[U+202E]vsc.exe [U+2067][U+009B]");
        assert_eq!(shown("Jürg שלום 👩\u{200d}💻"), "Jürg שלום 👩\u{200d}💻");
    }

    #[test]
    fn json_keeps_its_meaning() {
        let value = serde_json::json!({ "key": "a\\\u{202e}b" });
        let document = visible_json(&value.to_string()).into_owned();
        assert!(document.is_ascii());
        assert_eq!(serde_json::from_str::<serde_json::Value>(&document).unwrap(), value);
    }

    #[test]
    fn a_long_text_keeps_both_ends() {
        let fits = "ä".repeat(MOST_CHARACTERS);
        assert_eq!(shown(&fits), fits);
        let cut = shown(&format!("Before {fits} after."));
        assert!(cut.starts_with("Before ä") && cut.ends_with("ä after.") && cut.contains("[2014 characters omitted]"));
    }
}
