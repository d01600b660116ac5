//! Name patterns for the temporary name, the final name, auxiliary files and acknowledgments.
//!
//! A pattern is text with placeholders in braces: `{key}`, `{attempt}`, `{final}`, and the parts of the final name,
//! `{final.stem}`, `{final.extension}`, `{final.name}` (without its folder) and `{final.name.stem}` (without folder and
//! extension). A `*` matches any run of characters except `/`.
//!
//! Any pattern can be matched against a name, but only one without `*` can generate ("mint") a name. Names are relative
//! to the destination's directory. They cannot be absolute, or contain `..` or control characters.

mod quoting;

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A word in braces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placeholder {
    Key,
    Attempt,
    Final,
    FinalStem,
    FinalExtension,
    FinalName,
    FinalNameStem,
}

/// One piece of a pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Text(String),
    Placeholder(Placeholder),
    Any,
    /// A run of digits, in the name of an acknowledgment.
    Serial,
}

/// A parsed name pattern.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NamePattern {
    text: String,
    pieces: Vec<Piece>,
    /// Only the name of a trigger has one. It is kept here because the fields of `Auxiliary` are released.
    pub(super) removed_within: Option<Duration>,
}

/// The values of a pattern's placeholders.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Parts<'a> {
    pub key: &'a str,
    pub attempt: &'a str,
    pub final_name: &'a str,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error(
        "the pattern {pattern:?} has an unknown placeholder {{{placeholder}}}; the placeholders are {{key}}, {{attempt}}, {{final}}, {{final.stem}}, {{final.extension}}, {{final.name}} and {{final.name.stem}}"
    )]
    UnknownPlaceholder { pattern: String, placeholder: String },
    #[error("the pattern {pattern:?} has an unclosed brace")]
    UnclosedBrace { pattern: String },
    #[error("the name {name:?} cannot be used: {why}")]
    Unusable { name: String, why: &'static str },
    #[error("the pattern {pattern:?} has a `*`, so it cannot name one file")]
    NotOneName { pattern: String },
}

impl TryFrom<String> for NamePattern {
    type Error = NameError;
    fn try_from(text: String) -> Result<Self, NameError> {
        // Comparing two patterns takes the product of their lengths, with the final name filled in.
        if text.len() > 1024 || text.matches("{final").count() > 8 {
            return Err(NameError::Unusable {
                name: text.chars().take(40).chain(['…']).collect(),
                why: "a pattern can have at most 1024 bytes, and eight placeholders for the final name",
            });
        }
        let mut pieces = Vec::new();
        let mut rest = text.as_str();
        while let Some(at) = rest.find(['{', '*']) {
            let (before, tail) = rest.split_at(at);
            if !before.is_empty() {
                pieces.push(Piece::Text(before.to_owned()));
            }
            if let Some(after) = tail.strip_prefix('*') {
                pieces.push(Piece::Any);
                rest = after;
                continue;
            }
            let inside = tail.strip_prefix('{').unwrap_or(tail);
            let Some((name, after)) = inside.split_once('}') else {
                return Err(NameError::UnclosedBrace { pattern: text.clone() });
            };
            pieces.push(match Placeholder::named(name) {
                Some(placeholder) => Piece::Placeholder(placeholder),
                None => {
                    return Err(NameError::UnknownPlaceholder { pattern: text.clone(), placeholder: name.to_owned() });
                }
            });
            rest = after;
        }
        if !rest.is_empty() {
            pieces.push(Piece::Text(rest.to_owned()));
        }
        Ok(Self { text, pieces, removed_within: None })
    }
}

impl From<NamePattern> for String {
    fn from(pattern: NamePattern) -> Self {
        pattern.text
    }
}

impl std::fmt::Display for NamePattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

impl NamePattern {
    /// Parses a pattern.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        Self::try_from(text.to_owned())
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    /// True if names of different attempts differ.
    pub fn names_the_attempt(&self) -> bool {
        self.pieces.contains(&Piece::Placeholder(Placeholder::Attempt))
    }

    /// True if different delivery keys get different names, because the pattern has the key or the whole final name. A
    /// part of the final name is not enough, since it may lack the key.
    pub fn names_the_key(&self) -> bool {
        self.pieces.iter().any(|piece| matches!(piece, Piece::Placeholder(Placeholder::Key | Placeholder::Final)))
    }

    /// True if a name that matches the pattern can only be about this delivery key. The key must be in it, by itself or
    /// within the final name, and no `*` beside it may leave room for a longer key. For example, `{key}.*` with the key
    /// `A-7` also matches `A-7.1.ok`, which may be about `A-7.1`.
    pub fn ties_the_key(&self, parts: Parts<'_>) -> bool {
        self.carries(parts, |placeholder| match placeholder {
            Placeholder::Key | Placeholder::Final => true,
            Placeholder::FinalStem | Placeholder::FinalName | Placeholder::FinalNameStem => {
                !parts.key.is_empty() && placeholder.stands_for(parts).contains(parts.key)
            }
            Placeholder::Attempt | Placeholder::FinalExtension => false,
        })
    }

    /// True if the pattern has a `wanted` placeholder, and no `*` is in the same path segment as such a placeholder.
    fn carries(&self, parts: Parts<'_>, wanted: impl Fn(Placeholder) -> bool) -> bool {
        let (mut folder, mut starred, mut keyed) = (0, Vec::new(), Vec::new());
        for piece in &self.pieces {
            let value = piece.stands_for(parts);
            let within = folder..=folder + value.matches('/').count();
            folder = *within.end();
            match piece {
                Piece::Any => starred.push(folder),
                Piece::Placeholder(placeholder) if wanted(*placeholder) => keyed.extend(within),
                Piece::Text(_) | Piece::Placeholder(_) | Piece::Serial => {}
            }
        }
        !keyed.is_empty() && !keyed.iter().any(|folder| starred.contains(folder))
    }

    /// A name that matches the pattern, with some text in place of each `*`.
    pub fn example(&self, parts: Parts<'_>) -> String {
        let piece =
            |piece: &Piece| if *piece == Piece::Any { "x".to_owned() } else { piece.stands_for(parts).to_owned() };
        self.pieces.iter().map(piece).collect()
    }

    /// Generates the name for these values, from a pattern without `*`.
    pub fn mint(&self, parts: Parts<'_>) -> Result<String, NameError> {
        let mut name = String::new();
        for piece in &self.pieces {
            match piece {
                Piece::Text(text) => name.push_str(text),
                Piece::Any | Piece::Serial => return Err(NameError::NotOneName { pattern: self.text.clone() }),
                Piece::Placeholder(placeholder) => name.push_str(placeholder.stands_for(parts)),
            }
        }
        check_name(&name)?;
        Ok(name)
    }

    /// The pattern of the folders that contain its names. It is empty for the destination's directory itself.
    #[must_use]
    pub fn folder(&self, parts: Parts<'_>) -> Self {
        let mut pieces: Vec<Piece> = self.pieces.iter().map(|piece| piece.filled(parts)).collect();
        while let Some(last) = pieces.pop() {
            if let Piece::Text(text) = last
                && let Some((above, _)) = text.rsplit_once('/')
            {
                pieces.extend((!above.is_empty()).then(|| Piece::Text(above.to_owned())));
                break;
            }
        }
        let text = pieces.iter().map(|piece| if let Piece::Text(text) = piece { text } else { "*" }).collect();
        Self { text, pieces, removed_within: None }
    }

    /// True if the pattern is empty, as [`Self::folder`] is for names without a folder.
    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// True if the name matches the pattern. The empty name means the destination's directory itself. An invalid file
    /// name never matches.
    pub fn matches(&self, name: &str, parts: Parts<'_>) -> bool {
        if self.names_the_serial() {
            return check_name(name).is_ok() && !self.serials_in(name, parts).is_empty();
        }
        (name.is_empty() || check_name(name).is_ok()) && matches_pieces(&self.pieces, name, parts)
    }
}

impl Piece {
    /// Returns this piece, with a placeholder replaced by its text.
    fn filled(&self, parts: Parts<'_>) -> Self {
        match self {
            Self::Any => Self::Any,
            other => Self::Text(other.stands_for(parts).to_owned()),
        }
    }

    fn stands_for<'a>(&'a self, parts: Parts<'a>) -> &'a str {
        match self {
            Self::Text(text) => text,
            Self::Placeholder(placeholder) => placeholder.stands_for(parts),
            Self::Any => "",
            // This is only an example. Matching handles the serial number separately, and never compares with this.
            Self::Serial => "1",
        }
    }
}

impl Placeholder {
    /// Returns the placeholder that is written as this word between braces.
    pub fn named(word: &str) -> Option<Self> {
        match word {
            "key" => Some(Self::Key),
            "attempt" => Some(Self::Attempt),
            "final" => Some(Self::Final),
            "final.stem" => Some(Self::FinalStem),
            "final.extension" => Some(Self::FinalExtension),
            "final.name" => Some(Self::FinalName),
            "final.name.stem" => Some(Self::FinalNameStem),
            _ => None,
        }
    }

    /// The text that replaces this placeholder.
    pub fn stands_for(self, parts: Parts<'_>) -> &str {
        match self {
            Self::Key => parts.key,
            Self::Attempt => parts.attempt,
            Self::Final => parts.final_name,
            Self::FinalStem => split_extension(parts.final_name).0,
            Self::FinalExtension => split_extension(parts.final_name).1,
            Self::FinalName => last_part(parts.final_name),
            Self::FinalNameStem => split_extension(last_part(parts.final_name)).0,
        }
    }
}

/// Matches a name, and backtracks only to the last `*`. Letting an earlier `*` take more would only leave less for what
/// follows. So the time is at most the name's length times the pattern's, whatever name a partner or plugin supplies.
fn matches_pieces(pieces: &[Piece], name: &str, parts: Parts<'_>) -> bool {
    let (mut left, mut to_match) = (name, pieces);
    // The pieces after the last `*`, and the rest of the name after the text that this `*` has matched.
    let mut star: Option<(&[Piece], &str)> = None;
    loop {
        match to_match.split_first() {
            None if left.is_empty() => return true,
            Some((Piece::Any, rest)) => {
                star = Some((rest, left));
                to_match = rest;
                continue;
            }
            Some((piece, rest)) => {
                if let Some(tail) = left.strip_prefix(piece.stands_for(parts)) {
                    (left, to_match) = (tail, rest);
                    continue;
                }
            }
            None => {}
        }
        // Let the last `*` match one more character, unless that is a `/`.
        let Some((after, ends)) = star else { return false };
        let mut characters = ends.chars();
        if characters.next().is_none_or(|character| character == '/') {
            return false;
        }
        (left, to_match) = (characters.as_str(), after);
        star = Some((after, left));
    }
}

/// A name without its folder.
fn last_part(name: &str) -> &str {
    name.rsplit_once('/').map_or(name, |(_, last)| last)
}

/// Stem and extension (without the dot) of the last part of a name.
fn split_extension(name: &str) -> (&str, &str) {
    let start = name.rfind('/').map_or(0, |at| at + 1);
    match name.get(start..).and_then(|last| last.rfind('.')).filter(|at| *at > 0) {
        Some(at) => (name.get(..start + at).unwrap_or(name), name.get(start + at + 1..).unwrap_or("")),
        None => (name, ""),
    }
}

/// Refuses names that leave the directory or that servers read differently.
///
/// 255 bytes is the longest file name of the common file systems (ext4, XFS, NTFS).
pub fn check_name(name: &str) -> Result<(), NameError> {
    let unusable = |why| Err(NameError::Unusable { name: name.to_owned(), why });
    if name.is_empty() {
        return unusable("it is empty");
    }
    if name.starts_with('/') {
        return unusable("it is absolute; names are relative to the destination's directory");
    }
    if name.contains('\\') {
        return unusable("it has a backslash, which some servers read as a folder");
    }
    if name.chars().any(char::is_control) {
        return unusable("it has a control character");
    }
    for part in name.split('/') {
        match part {
            "" => return unusable("it has an empty path segment"),
            "." | ".." => return unusable("it has a `.` or `..` path segment"),
            long if long.len() > 255 => return unusable("one of its path segments is longer than 255 bytes"),
            _ => {}
        }
    }
    Ok(())
}

/// Folds the case of a final name for comparison, because some servers treat names that differ only in case as one.
pub fn fold_name(name: &str) -> String {
    caseless::default_case_fold_str(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTS: Parts<'static> = Parts { key: "k-1", attempt: "a-9", final_name: "out/contacts-k-1.csv" };

    #[test]
    fn patterns_mint_over_the_final_names_parts() {
        let mint = |text: &str| NamePattern::parse(text).unwrap().mint(PARTS).unwrap();
        assert_eq!(mint(".{attempt}.part"), ".a-9.part");
        assert_eq!(mint("{final}.done"), "out/contacts-k-1.csv.done");
        assert_eq!(mint("{final.stem}.sha256"), "out/contacts-k-1.sha256");
        assert_eq!(mint("done/{key}.{final.extension}"), "done/k-1.csv");
        assert_eq!(mint("done/{final.name}.ok"), "done/contacts-k-1.csv.ok");
        assert_eq!(mint("done/{final.name.stem}.ok"), "done/contacts-k-1.ok");
    }

    #[test]
    fn patterns_match_only_the_names_that_they_describe() {
        let ack = NamePattern::parse("ack/{key}-*.txt").unwrap();
        assert!(ack.matches("ack/k-1-accepted.txt", PARTS));
        assert!(!ack.matches("ack/k-2-accepted.txt", PARTS));
        assert!(!ack.matches("ack/k-1-a/b.txt", PARTS), "a star does not cross folders");
        for (pattern, name, matches) in [
            ("*", "a", true),
            ("*", "", true),
            ("*/*", "a/b", true),
            ("*/*", "a", false),
            ("a*b*c", "a-b-b-c", true),
            ("a*b*c", "abc", true),
            ("a*b*c", "a-c-b", false),
            ("*b", "abab", true),
            ("*ab/*", "ab-ab/x", true),
            ("*ab/*b", "ab/ab/b", false),
            ("ü*ö", "üäö", true),
        ] {
            assert_eq!(NamePattern::parse(pattern).unwrap().matches(name, PARTS), matches, "{pattern:?} {name:?}");
        }
    }

    #[test]
    fn bad_input_a_name_costs_its_length_however_many_stars_there_are() {
        let many = NamePattern::parse("ack/*_*_*_*_*_*_*_*.xml").unwrap();
        // With full backtracking, this would practically never finish.
        let long = format!("ack/{}", "_".repeat(250));
        assert!(!many.matches(&long, PARTS) && many.matches(&format!("{long}.xml"), PARTS));
        // A name that no file may have cannot be an acknowledgment, and is not even compared.
        for name in [format!("ack/{}.xml", "_".repeat(1 << 20)), "ack/_______\0.xml".to_owned()] {
            assert!(!many.matches(&name, PARTS), "{} bytes", name.len());
        }
    }

    #[test]
    fn del_10_a_name_identifies_a_key_only_where_no_star_leaves_room_for_a_longer_one() {
        let ties = |text: &str| NamePattern::parse(text).unwrap().ties_the_key(PARTS);
        for text in [
            "ack/{key}.txt",
            "{final}.ok",
            "{final.stem}.ok",
            "ack/{final.name}.ok",
            "ack/{final.name.stem}.ok",
            "ack/*/{key}.txt",
            "{attempt}/{key}.x",
        ] {
            assert!(ties(text), "{text}");
        }
        for text in [
            "ack/*.txt",
            "ack/{key}.*",
            "ack/*_{key}.ok",
            "{final}.*.ack",
            "{final.stem}*",
            "{final.extension}.ok",
            "{attempt}.ok",
        ] {
            assert!(!ties(text), "{text}");
        }
        let elsewhere = Parts { final_name: "k-1/contacts.csv", ..PARTS };
        assert!(
            !NamePattern::parse("ack/{final.name}.ok").unwrap().ties_the_key(elsewhere),
            "the key is in its folder only"
        );
    }

    #[test]
    fn del_10_the_folder_of_a_pattern_is_that_of_its_names() {
        let folder = |text: &str| NamePattern::parse(text).unwrap().folder(PARTS);
        for (text, at) in [("{final}.ok", "out"), ("{final.stem}.*", "out"), ("ack/{key}/*.txt", "ack/k-1")] {
            assert_eq!(folder(text).mint(Parts::default()).as_deref(), Ok(at), "{text}");
        }
        assert!(folder("{key}.ack").is_empty() && folder("*.ack").is_empty() && folder("{key}.ack").matches("", PARTS));
        let dated = folder("ack/*/{key}.txt");
        assert!(
            dated.matches("ack/20260302", PARTS) && !dated.matches("ack", PARTS) && !dated.matches("ack/a/b", PARTS)
        );
        assert!(matches!(dated.mint(PARTS), Err(NameError::NotOneName { .. })));
    }

    #[test]
    fn bad_patterns_and_names_say_why() {
        assert!(matches!(NamePattern::parse("{kee}"), Err(NameError::UnknownPlaceholder { .. })));
        assert!(matches!(NamePattern::parse("{key"), Err(NameError::UnclosedBrace { .. })));
        assert!(matches!(NamePattern::parse("*.csv").unwrap().mint(PARTS), Err(NameError::NotOneName { .. })));
        for name in ["", "/etc/passwd", "../x", "a/./b", "a//b", "a\\b", "a\nb", "a\u{7f}"] {
            assert!(check_name(name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn folding_ignores_case_beyond_ascii() {
        assert_eq!(fold_name("STRASSE-Ä.CSV"), fold_name("straße-ä.csv"));
    }
}
