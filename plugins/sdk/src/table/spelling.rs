//! Text in the characters that a partner can read.

use std::borrow::Cow;
use std::collections::BTreeMap;

use unicode_normalization::{UnicodeNormalization, is_nfc};

use super::{Charset, Wanted, columns};
use crate::{Failure, Job};

const FORM: &str = "character=text, as in ß=ss or U+00A0=U+0020, and each character once";

/// Composes accents, then replaces characters.
#[derive(Debug, Clone)]
pub struct Spelling {
    always_compose: bool,
    replacements: BTreeMap<char, String>,
    charset: Charset,
}

impl Spelling {
    /// Reads the settings `compose` and `replace`.
    pub fn read(job: &Job, charset: Charset) -> Result<Self, Failure> {
        let mut replacements = BTreeMap::new();
        for Wanted { column: from, header: to } in columns("replace", job.setting_or("replace", ""), FORM)? {
            let character = code_point(&from).or_else(|| from.nfc().collect::<String>().parse().ok());
            let character = character.filter(|character| from != to && !replacements.contains_key(character));
            let wrong = || Failure::Invalid(format!("the setting \"replace\" has the entry {from:?}: write {FORM}"));
            replacements.insert(character.ok_or_else(wrong)?, code_point(&to).map_or(to, String::from));
        }
        let always = job.one_of("compose", &[("necessary", false), ("always", true)])?;
        Ok(Self { always_compose: always || !replacements.is_empty(), replacements, charset })
    }

    /// True if every text is written as it is, in UTF-8.
    pub fn is_verbatim(&self) -> bool {
        !self.always_compose && self.charset == Charset::Utf8
    }

    /// What a replacement brings is not replaced again.
    pub fn apply<'a>(&self, mut text: Cow<'a, str>) -> Cow<'a, str> {
        if self.composes(&text) {
            text = text.nfc().collect();
        }
        if self.replacements.is_empty() {
            return text;
        }
        let mut spelt = String::with_capacity(text.len());
        for character in text.chars() {
            match self.replacements.get(&character) {
                Some(replacement) => spelt.push_str(replacement),
                None => spelt.push(character),
            }
        }
        spelt.into()
    }

    fn composes(&self, text: &str) -> bool {
        let is_unencodable = || self.charset.encoder().encode(text, &mut Vec::new()).is_err();
        self.always_compose || (self.charset != Charset::Utf8 && !is_nfc(text) && is_unencodable())
    }
}

fn code_point(text: &str) -> Option<char> {
    char::from_u32(u32::from_str_radix(text.strip_prefix("U+")?, 16).ok()?)
}
