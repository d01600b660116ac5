//! Files that fit the answers' pattern, say something, and are not about the delivery that is looked at.
//!
//! Such a file is harmless if it is about another of our deliveries, whose own look will read it. Every other one may be a
//! refusal that nobody would see, so it is shown to a person.

use std::collections::BTreeSet;

use super::{Described, Disregarded, File, Reader};
use crate::job::names::Parts;
use crate::job::verdict::answer::{captured, without_mark};

/// Most characters of a partner's word that are quoted.
const QUOTED: usize = 80;

/// An answer that is not about this delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Untied {
    file: String,
    /// What it says, and the delivery key that it says it of.
    other_keys: BTreeSet<(&'static str, String)>,
    /// Why no look at any delivery can tie it, where the file alone shows that.
    hopeless: Option<String>,
}

impl Untied {
    /// `None` if the file is about this delivery, or was set aside for another reason.
    pub fn of(reader: &Reader, file: File<'_>, parts: Parts<'_>) -> Option<Self> {
        let described = reader.described.iter().find(|one| one.read(file, parts) == Err(Disregarded::AboutAnother))?;
        let mut untied = Self { file: file.name.to_owned(), other_keys: BTreeSet::new(), hopeless: None };
        match described.named.iter().find(|(_, pattern)| pattern.matches(file.name, parts)) {
            Some((says, _)) => untied.hopeless = Some(format!("it says {says}, and its name could be any delivery's")),
            None => untied.read(described, file, parts),
        }
        Some(untied)
    }

    fn read(&mut self, described: &Described, file: File<'_>, parts: Parts<'_>) {
        let Some((pattern, expressions)) = &described.read else { return };
        let (text, is_named_for_us) = (without_mark(file.bytes), described.key_in_name(pattern, file.name, parts));
        for (says, expression) in expressions {
            for found in expression.captures_iter(&text) {
                let why = match (captured(&found, "key").filter(|key| key != parts.key), captured(&found, "attempt")) {
                    (Some(key), _) if is_named_for_us => {
                        format!("its name is this delivery's, and it says {says} of {}", quoted(&key))
                    }
                    (Some(key), _) => {
                        self.other_keys.insert((says, key));
                        continue;
                    }
                    // It is the answer to another attempt.
                    (None, Some(attempt)) if uuid::Uuid::try_parse(&attempt).is_ok() => continue,
                    (None, Some(attempt)) => {
                        format!("it says {says} of {}, which is no attempt's id", quoted(&attempt))
                    }
                    (None, None) => format!("it says {says}, and names no delivery"),
                };
                self.hopeless.get_or_insert(why);
            }
        }
    }

    /// The other delivery keys that the file names.
    pub fn other_keys(&self) -> impl Iterator<Item = &str> {
        self.other_keys.iter().map(|(_, key)| key.as_str())
    }

    /// The file in words, unless everything in it is about deliveries that exist. `known_keys` has those of [`Self::other_keys`].
    pub fn sentence(&self, known_keys: &BTreeSet<String>) -> Option<String> {
        // A refusal sorts after the others, and is the one to show.
        let unknown = self.other_keys.iter().rev().find(|(_, key)| !known_keys.contains(key));
        let unknown = unknown.map(|(says, key)| format!("it says {says} of {}, which is no delivery key", quoted(key)));
        let why = self.hopeless.clone().or(unknown)?;
        Some(format!("{:?} is there, but cannot be tied to a delivery: {why}", self.file))
    }
}

fn quoted(word: &str) -> String {
    format!("{:?}", word.chars().take(QUOTED).collect::<String>())
}
