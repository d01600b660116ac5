//! What the width of a field counts.

use super::Charset;
use crate::{Declaration, Failure, Job};

/// Measures text by the setting `count`.
///
/// Some partners count bytes and others characters. Without the setting, a padded field therefore takes only the
/// characters on which both agree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Widths {
    charset: Charset,
    count: Option<Count>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Count {
    Characters,
    Bytes,
}

impl Widths {
    /// The declaration of the setting `count`.
    pub fn declared() -> Declaration {
        Declaration::choice("count", &["characters", "bytes"])
    }

    /// Reads the setting `count`.
    pub fn read(job: &Job, charset: Charset) -> Result<Self, Failure> {
        let choices = [("characters", Count::Characters), ("bytes", Count::Bytes)];
        let count = job.setting("count").map(|_| job.one_of("count", &choices)).transpose()?;
        if count == Some(Count::Bytes) && (matches!(charset, Charset::Utf16 { .. }) || charset.has_states()) {
            return Err(Failure::Invalid(format!(
                "the setting \"count\" is \"bytes\", but a field in {} cannot be padded byte by byte: count characters",
                job.setting_or("encoding", "this encoding")
            )));
        }
        Ok(Self { charset, count })
    }

    /// `bytes` or `characters`, for a message.
    pub fn unit(self) -> &'static str {
        if self.count == Some(Count::Bytes) { "bytes" } else { "characters" }
    }

    /// True if a field that is padded to a number of UTF-8 bytes has the right width.
    pub fn keeps_bytes_of_utf8(self) -> bool {
        self.charset == Charset::Utf8 && self.count != Some(Count::Characters)
    }

    /// What a character adds to the width.
    pub fn of(self, character: char) -> usize {
        if self.count == Some(Count::Bytes) { self.code_units(character) } else { 1 }
    }

    /// The width of a text.
    pub fn of_text(self, text: &str) -> usize {
        text.chars().map(|character| self.of(character)).sum()
    }

    /// The longest beginning of the text that fits this width. It never ends inside a character.
    pub fn cut(self, text: &str, width: usize) -> &str {
        let mut used = 0;
        let beyond = text.char_indices().find(|(_, character)| {
            used += self.of(*character);
            used > width
        });
        beyond.and_then(|(at, _)| text.get(..at)).unwrap_or(text)
    }

    /// Fails if the text would change the length of a record in bytes, and the settings do not say how to count.
    pub fn check(self, text: &str) -> Result<(), String> {
        match text.chars().find(|character| self.count.is_none() && self.code_units(*character) > 1) {
            None => Ok(()),
            Some(character) => Err(format!(
                "the character U+{:04X} takes more bytes than others: set \"count\" to \"bytes\" or \"characters\", \
                 whichever the partner's widths count",
                u32::from(character)
            )),
        }
    }

    /// How many times the bytes of a space a character takes. One that the encoding lacks counts as 1, because writing
    /// it fails with a better message.
    fn code_units(self, character: char) -> usize {
        match self.charset {
            Charset::Utf8 => character.len_utf8(),
            Charset::Utf16 { .. } => character.len_utf16(),
            Charset::Table(encoding) if !character.is_ascii() && !encoding.is_single_byte() => {
                let mut bytes = Vec::new();
                let encoded = self.charset.encoder().encode(character.encode_utf8(&mut [0; 4]), &mut bytes);
                encoded.map_or(1, |()| bytes.len())
            }
            Charset::Table(_) | Charset::Unicode { .. } => 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::job;

    #[test]
    fn without_the_setting_only_characters_of_the_usual_size_are_taken() {
        for (encoding, taken, refused) in [
            ("utf-8", "Miller", Some("Müller")),
            ("utf-16le", "Müller€", Some("\u{1f600}")),
            ("windows-31j", "ｱa", Some("ア")),
            ("windows-1252", "Müller€", None),
            ("iso-8859-1", "Müller", None),
        ] {
            let widths = Widths::read(&job(&[]), Charset::named(encoding).unwrap()).unwrap();
            assert_eq!(widths.check(taken), Ok(()), "{encoding}");
            assert!(refused.is_none_or(|text| widths.check(text).is_err()), "{encoding}");
        }
    }
}
