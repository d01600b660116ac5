//! The name pattern of answer files: which of the partner's files are answers, and which delivery a name identifies.

use serde::{Deserialize, Serialize};

use super::TieBy;
use crate::dated_folders::varies_twice;
use crate::job::names::check_name;

/// The endings under which programs commonly write a file before they rename it.
const TEMPORARY_ENDINGS: [&str; 7] = [".tmp", ".temp", ".part", ".partial", ".filepart", ".inprogress", "~"];

const PLACEHOLDERS: [(&str, TieBy); 5] = [
    ("{key}", TieBy::Key),
    ("{final.name}", TieBy::Name),
    ("{final.stem}", TieBy::Stem),
    ("{serial}", TieBy::Serial),
    ("{reference}", TieBy::Reference),
];

/// A folder and a file name. A `*` matches any text within the file name or one level of the folder, and one placeholder
/// in the file name may identify the delivery.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AnswerPattern {
    text: String,
    expression: regex::Regex,
    quotes: Option<TieBy>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error("it is not a path inside the destination's directory: {0}")]
    NoName(String),
    #[error("only one level of its folder may have a `*`, and a placeholder must come after the last `/`")]
    FolderVaries,
    #[error(
        "it may have one placeholder, out of {{key}}, {{final.name}}, {{final.stem}}, {{serial}} and {{reference}}"
    )]
    Placeholder,
    #[error("a `*` is directly next to the placeholder, so the placeholder's value would be ambiguous")]
    Unbounded,
}

impl AnswerPattern {
    pub fn parse(text: &str) -> Result<Self, PatternError> {
        let (folder, file) = text.rsplit_once('/').unwrap_or(("", text));
        if folder.contains(['{', '}']) || varies_twice(folder) {
            return Err(PatternError::FolderVaries);
        }
        let placeholder = PLACEHOLDERS.into_iter().find(|(word, _)| file.contains(word));
        let (before, after) = placeholder.and_then(|(word, _)| file.split_once(word)).unwrap_or((file, ""));
        if [before, after].iter().any(|part| part.contains(['{', '}'])) {
            return Err(PatternError::Placeholder);
        }
        if placeholder.is_some() && (before.ends_with('*') || after.starts_with('*')) {
            return Err(PatternError::Unbounded);
        }
        check_name(&text.replace(['*', '{', '}'], "x")).map_err(|error| PatternError::NoName(error.to_string()))?;
        let literal = |part: &str| part.split('*').map(regex::escape).collect::<Vec<_>>().join("[^/]*?");
        let quote = match placeholder {
            None => "",
            Some((_, TieBy::Serial)) => "([0-9]+)",
            // A key may contain the character that follows it, while the text matched by a `*` is usually a date or a
            // number.
            Some(_) => "([^/]+)",
        };
        let folder = if text.contains('/') { literal(folder) + "/" } else { String::new() };
        let expression = regex::Regex::new(&format!("^{folder}{}{quote}{}$", literal(before), literal(after)))
            .map_err(|error| PatternError::NoName(error.to_string()))?;
        Ok(Self { text: text.to_owned(), expression, quotes: placeholder.map(|(_, quotes)| quotes) })
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The folder of the answers, which may have a `*`. It is empty for the destination's own directory.
    pub fn folder(&self) -> &str {
        self.text.rsplit_once('/').map_or("", |(folder, _)| folder)
    }

    /// The text with which every answer's file name begins.
    pub fn prefix(&self) -> &str {
        let file = self.text.rsplit('/').next().unwrap_or_default();
        file.split(['*', '{']).next().unwrap_or_default()
    }

    /// `name` is relative to the destination's directory.
    pub fn matches(&self, name: &str) -> bool {
        self.expression.is_match(name)
    }

    /// True if a matching name looks like that of a file that is still being written, and the pattern does not ask for
    /// such names.
    pub fn is_temporary(&self, name: &str) -> bool {
        let looks_temporary = |name: &str| {
            let file = name.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
            file.starts_with(['.', '~']) || TEMPORARY_ENDINGS.iter().any(|ending| file.ends_with(ending))
        };
        looks_temporary(name) && !looks_temporary(&self.text)
    }

    /// The kind of identifier that the placeholder represents, if there is one.
    pub const fn quotes(&self) -> Option<TieBy> {
        self.quotes
    }

    /// Extracts the identifier that this name has in place of the placeholder.
    pub fn quote_in<'a>(&self, name: &'a str) -> Option<&'a str> {
        Some(self.expression.captures(name)?.get(1)?.as_str())
    }
}

impl PartialEq for AnswerPattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for AnswerPattern {}

impl TryFrom<String> for AnswerPattern {
    type Error = PatternError;

    fn try_from(text: String) -> Result<Self, PatternError> {
        Self::parse(&text)
    }
}

impl From<AnswerPattern> for String {
    fn from(pattern: AnswerPattern) -> Self {
        pattern.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_placeholder_captures_the_identifier_in_a_name() {
        for (pattern, name, matches, quote) in [
            ("out/*.xml", "out/a.b.xml", true, None),
            ("out/*.xml", "out/deeper/a.xml", false, None),
            ("out/*.xml", "a.xml", false, None),
            ("out/*/{key}.xml", "out/2027-01-05/a.xml", true, Some("a")),
            ("out/*/{key}.xml", "out/2027/01/a.xml", false, None),
            ("a+b.*", "a+b.ok", true, None),
            ("{final.stem}.ok", "PAY_1.ok", true, Some("PAY_1")),
            ("out/R_{key}_*.csv", "out/R_a_b_20260302.csv", true, Some("a_b")),
            ("*_{serial}.997", "x_y_0017.997", true, Some("0017")),
            ("*_{serial}.997", "x_y.997", false, None),
        ] {
            let parsed = AnswerPattern::parse(pattern).unwrap();
            assert_eq!((parsed.matches(name), parsed.quote_in(name)), (matches, quote), "{pattern} {name}");
        }
    }

    #[test]
    fn a_pattern_that_cannot_be_listed_or_read_is_refused() {
        assert_eq!(AnswerPattern::parse("{key}/a.ok"), Err(PatternError::FolderVaries));
        assert_eq!(AnswerPattern::parse("*/*/a.ok"), Err(PatternError::FolderVaries));
        assert_eq!(AnswerPattern::parse("{key}-{serial}.ok"), Err(PatternError::Placeholder));
        assert_eq!(AnswerPattern::parse("{final}.ok"), Err(PatternError::Placeholder));
        assert_eq!(AnswerPattern::parse("{key}*.ok"), Err(PatternError::Unbounded));
        assert!(matches!(AnswerPattern::parse("../*.ok"), Err(PatternError::NoName(_))));
    }
}
