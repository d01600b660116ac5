//! Delivery keys: which ones can be part of a file's name, and which ones a partner accepts.

use regex::Regex;
use serde::{Deserialize, Serialize};

use super::expression::why_unusable;

/// The maximum size of a delivery key, which leaves room in a file name for a folder, a prefix and an extension.
const MOST_KEY_BYTES: usize = 200;

/// Refuses a delivery key that cannot be part of a file name, since name patterns put it there. The error continues a
/// sentence that begins with the key.
pub fn check_delivery_key(key: &str) -> Result<(), String> {
    let why = match key {
        "" => "is empty",
        "." | ".." => "is the name of a folder",
        _ if key.len() > MOST_KEY_BYTES => {
            return Err(format!("has {} bytes, and the limit is {MOST_KEY_BYTES}", key.len()));
        }
        _ if key.contains(['/', '\\']) => "has a slash or backslash, which separates folders",
        _ if key.chars().any(char::is_control) => "has a control character",
        _ => return Ok(()),
    };
    Err(why.to_owned())
}

/// The key that the partner knows. A member or a resend has that key, followed by a slash and its own part.
pub fn partner_key(key: &str) -> &str {
    key.split_once('/').map_or(key, |(known, _)| known)
}

/// What a partner's delivery keys look like: a regular expression that each of them matches as a whole.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct KeyPattern {
    text: String,
    whole: Regex,
}

impl KeyPattern {
    /// True if the partner accepts the key.
    pub fn accepts(&self, key: &str) -> bool {
        self.whole.is_match(key)
    }
}

impl TryFrom<String> for KeyPattern {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        // Compile the text by itself first: `a)|(b` is invalid, but would become valid inside the added parentheses.
        let whole = Regex::new(&text).and_then(|_| Regex::new(&format!(r"\A(?:{text})\z")));
        whole.map_err(|error| why_unusable(&error)).map(|whole| Self { text, whole })
    }
}

impl From<KeyPattern> for String {
    fn from(pattern: KeyPattern) -> Self {
        pattern.text
    }
}

impl std::fmt::Display for KeyPattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

impl PartialEq for KeyPattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for KeyPattern {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delivery_key_is_what_a_file_name_can_hold() {
        let longest = "k".repeat(MOST_KEY_BYTES);
        for fine in ["K-1001", "Lieferung 8 für Ada", ".hidden", "a..b", longest.as_str()] {
            assert_eq!(check_delivery_key(fine), Ok(()), "{fine}");
        }
        let longer = format!("{longest}k");
        for (key, part) in [
            ("", "empty"),
            (".", "folder"),
            ("..", "folder"),
            ("LF 8/../x", "slash"),
            ("a\\b", "backslash"),
            ("a\nb", "control"),
            (longer.as_str(), "201 bytes"),
        ] {
            assert!(check_delivery_key(key).is_err_and(|why| why.contains(part)), "{key:?}");
        }
    }

    #[test]
    fn a_key_is_accepted_only_if_the_pattern_matches_all_of_it() {
        let accepts = |pattern: &str, key: &str| KeyPattern::try_from(pattern.to_owned()).unwrap().accepts(key);
        for (pattern, key, accepted) in [
            ("[0-9]{6}", "004711", true),
            ("[0-9]{6}", "0047110", false),
            ("[0-9]{6}", "x004711", false),
            ("[0-9]{6}", "004711\n", false),
            ("^AB-[0-9]{4}$", "AB-0001", true),
            ("A|AB", "AB", true),
            ("A|AB", "ABC", false),
            ("(?m)^A$", "A\nB", false),
        ] {
            assert_eq!(accepts(pattern, key), accepted, "{pattern:?}, {key:?}");
        }
        assert!(KeyPattern::try_from("a)|(b".to_owned()).is_err(), "only between parentheses is it an expression");
    }
}
