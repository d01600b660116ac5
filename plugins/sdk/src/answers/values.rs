//! What happens to each value that a reader reports. The host compiles this file too.

/// Tabs and line breaks become blanks. Other control characters are removed, and so are the blanks around the word.
pub(crate) fn cleaned(mut word: String) -> String {
    if word.contains(char::is_control) {
        word = word.replace("\r\n", " ").replace(['\t', '\n', '\r'], " ").replace(char::is_control, "");
    }
    if word.trim().len() == word.len() { word } else { word.trim().to_owned() }
}

/// Some programs write every number as a float.
pub(crate) fn whole_number(word: &str) -> Option<u32> {
    word.strip_suffix(".0").unwrap_or(word).parse().ok()
}
