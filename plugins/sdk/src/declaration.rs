//! The settings that a plugin reads. The host refuses a bundle that has others.

use crate::{Declaration, Kind};

impl Declaration {
    /// Any text.
    pub fn text(name: &str) -> Self {
        Self { name: name.to_owned(), kind: Kind::Text, required: false }
    }

    /// Yes or no.
    pub fn flag(name: &str) -> Self {
        Self { kind: Kind::Flag, ..Self::text(name) }
    }

    /// A whole number.
    pub fn number(name: &str) -> Self {
        Self { kind: Kind::Number, ..Self::text(name) }
    }

    /// One of these words.
    pub fn choice(name: &str, words: &[&str]) -> Self {
        Self { kind: Kind::Choice(words.iter().map(|word| (*word).to_owned()).collect()), ..Self::text(name) }
    }

    /// It must be set, and not be empty.
    #[must_use]
    pub fn required(self) -> Self {
        Self { required: true, ..self }
    }
}
