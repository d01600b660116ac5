//! Unmatched ("untied") acknowledgments: files that fit the contract's pattern and have a result, but are not about the
//! delivery that is being checked.
//!
//! Such a file is harmless if it is about another of our deliveries, whose own check will read it. Any other one may be
//! a refusal that nobody would see, so it is shown to a person.

use std::collections::BTreeSet;

use super::{Captured, Described, Disregarded, Doubt, File, Quoted, Reader, Tie};
use crate::job::names::{NamePattern, Parts};
use crate::job::quotes::{Fit, Quote};

/// The most characters of a partner's identifier that a message quotes.
const QUOTED: usize = 80;

/// An answer that is not about this delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Untied {
    file: String,
    /// What it says, and the delivery key that it says it of.
    other_keys: BTreeSet<(&'static str, String)>,
    /// Why the file cannot be matched to any delivery, if the file alone shows that.
    hopeless: Option<String>,
    is_shared: bool,
}

impl Untied {
    /// `None` if the file is about this delivery, or was set aside for another reason.
    pub fn of(reader: &Reader, file: File<'_>, parts: Parts<'_>) -> Option<Self> {
        let is_untied =
            |one: &&Described| one.read(file, parts, Doubt::CountsForNone) == Err(Disregarded::AboutAnother);
        let described = reader.described.iter().find(is_untied)?;
        let mut untied =
            Self { file: file.name.to_owned(), other_keys: BTreeSet::new(), hopeless: None, is_shared: false };
        described.each_statement(file, parts, |pattern, says, captured| {
            let why = untied.weigh(described, pattern, says, captured, parts);
            untied.hopeless = untied.hopeless.take().or(why);
        });
        Some(untied)
    }

    /// Examines one statement in the file. If it cannot be matched to any delivery, returns the reason.
    fn weigh(
        &mut self,
        described: &Described,
        pattern: &NamePattern,
        says: &'static str,
        captured: Captured<'_>,
        parts: Parts<'_>,
    ) -> Option<String> {
        let Quoted { words, own_name } = described.quoted(pattern, &self.file, captured, parts);
        let fitting = |fit| words.iter().chain(&own_name).find(|word| described.fit(word) == fit);
        let of = |Quote { kind, word }: &Quote| format!("it says {says} for the {kind} {}", quoted(word));
        let is_named_for_us = described.key_in_name(pattern, &self.file, parts);
        match (captured("key").filter(|key| key != parts.key), captured("attempt")) {
            (Some(key), _) if is_named_for_us => {
                return Some(format!("its name matches this delivery, but it says {says} for {}", quoted(&key)));
            }
            (Some(key), _) => {
                self.other_keys.insert((says, key));
                return None;
            }
            (None, Some(attempt)) if attempt.eq_ignore_ascii_case(parts.attempt) && !words.is_empty() => {}
            // It is the answer to another attempt.
            (None, Some(attempt)) if uuid::Uuid::try_parse(&attempt).is_ok() => return None,
            (None, Some(attempt)) => {
                return Some(format!("it says {says} for {}, which is not the id of any attempt", quoted(&attempt)));
            }
            (None, None) => {}
        }
        if let Some(word) = words.iter().find(|word| described.fit(word).is_none()) {
            return Some(format!("{}, which matches no delivery", of(word)));
        }
        if let Some(word) = words.iter().find(|word| described.fit(word) == Some(Fit::Another)) {
            let names_us = is_named_for_us || captured("key").is_some() || fitting(Some(Fit::Only)).is_some();
            return names_us
                .then(|| format!("it names this delivery, but also {}, which belongs to another delivery", of(word)));
        }
        if fitting(Some(Fit::SameKey)).is_some() {
            return None;
        }
        if let Tie::Shared(_) = described.about(pattern, says, &self.file, captured, parts) {
            self.is_shared = true;
            return fitting(Some(Fit::Several)).map(|word| format!("{}, which matches several deliveries", of(word)));
        }
        Some(if described.named.iter().any(|(_, named)| named == pattern) {
            format!("it says {says}, but its name could match any delivery")
        } else {
            format!("it says {says}, and names no delivery")
        })
    }

    /// True if something in the file fits both this delivery and others.
    pub const fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// The other delivery keys that the file names.
    pub fn other_keys(&self) -> impl Iterator<Item = &str> {
        self.other_keys.iter().map(|(_, key)| key.as_str())
    }

    /// Describes the file for a person, unless everything in it is about deliveries that exist. `known_keys` are those
    /// of [`Self::other_keys`] that exist.
    pub fn sentence(&self, known_keys: &BTreeSet<String>) -> Option<String> {
        // A refusal sorts after the others, and is the one to show.
        let unknown = self.other_keys.iter().rev().find(|(_, key)| !known_keys.contains(key));
        let unknown =
            unknown.map(|(says, key)| format!("it says {says} for {}, which is not a delivery key", quoted(key)));
        let why = self.hopeless.clone().or(unknown)?;
        Some(format!("{:?} exists, but cannot be matched to a delivery: {why}", self.file))
    }
}

fn quoted(word: &str) -> String {
    format!("{:?}", word.chars().take(QUOTED).collect::<String>())
}
