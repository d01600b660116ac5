//! A value as the file's format writes it, so that data never becomes structure.

use std::borrow::Cow;

use minijinja::value::ValueKind;
use minijinja::{Error, Value};
use waybill_guest::{Failure, Job};

use crate::edi::Separators;
use crate::error::wrong;
use crate::number::as_text;

#[expect(clippy::indexing_slicing, reason = "the compiler evaluates it")]
const IS_PLAIN_IN_XML: &[bool; 256] = &{
    let (mut table, mut byte) = ([false; 256], b' ');
    while byte <= b'~' {
        table[byte as usize] = !matches!(byte, b'&' | b'<' | b'>' | b'"' | b'\'');
        byte += 1;
    }
    table
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Format {
    Xml,
    Json,
    Text,
    /// X12 or EDIFACT.
    Edi(Separators),
}

impl Format {
    pub const NAMES: [&str; 5] = ["xml", "json", "text", "x12", "edifact"];

    /// Reads the settings `format` and `separators`.
    pub fn read(job: &Job) -> Result<Self, Failure> {
        job.required("format")?;
        Ok(match job.one_of("format", &Self::NAMES.map(|name| (name, name)))? {
            "x12" => Self::Edi(Separators::x12(job)?),
            "edifact" => Self::Edi(Separators::edifact(job)?),
            _ if job.setting("separators").is_some() => {
                let why = "the setting \"separators\" applies only to the formats x12 and edifact: remove it";
                return Err(Failure::Invalid(why.to_owned()));
            }
            "xml" => Self::Xml,
            "json" => Self::Json,
            _ => Self::Text,
        })
    }

    pub fn escaped<'a>(&self, value: &'a Value) -> Result<Cow<'a, str>, Error> {
        let value = as_text(value);
        match value.as_str().filter(|plain| value.kind() == ValueKind::String && self.leaves_as_it_is(plain)) {
            Some(plain) => Ok(plain.into()),
            None => self.rewritten(value).map(Cow::Owned),
        }
    }

    /// True for most texts, which then need no copy. False says nothing.
    fn leaves_as_it_is(&self, plain: &str) -> bool {
        let is_printable = |byte: u8| (b' '..=b'~').contains(&byte);
        match self {
            Self::Xml => {
                // Eight bytes at a time, because the host checks the time limit at each turn of a loop.
                let is_plain = |all: bool, byte: &u8| all & (IS_PLAIN_IN_XML.get(usize::from(*byte)) == Some(&true));
                let (words, rest) = plain.as_bytes().as_chunks::<8>();
                words.iter().all(|word| word.iter().fold(true, is_plain)) && rest.iter().fold(true, is_plain)
            }
            Self::Json => false,
            Self::Text => plain.bytes().all(is_printable),
            Self::Edi(separators) => plain.bytes().all(|byte| is_printable(byte) && !separators.guards(byte.into())),
        }
    }

    fn rewritten(&self, value: &Value) -> Result<String, Error> {
        let plain = text(value)?;
        match self {
            Self::Json if value.is_none() => Ok("null".to_owned()),
            _ if value.is_safe() || value.kind() != ValueKind::String => Ok(plain),
            Self::Json => Ok(format!("\"{}\"", self.characters(&plain)?)),
            Self::Xml | Self::Text | Self::Edi(_) => self.characters(&plain),
        }
    }

    fn characters(&self, plain: &str) -> Result<String, Error> {
        let mut written = String::with_capacity(plain.len());
        for character in plain.chars() {
            let code = u32::from(character);
            match (self, character) {
                (Self::Xml, '&') => written += "&amp;",
                (Self::Xml, '<') => written += "&lt;",
                (Self::Xml, '>') => written += "&gt;",
                (Self::Xml, '"') => written += "&quot;",
                (Self::Xml, '\'') => written += "&apos;",
                (Self::Xml, '\t' | '\n' | '\r') => written += &format!("&#{code};"),
                (Self::Json, '"' | '\\') => written.extend(['\\', character]),
                (Self::Json, '\0'..' ') => written += &format!("\\u{code:04x}"),
                (Self::Xml, '\0'..' ' | '\u{fffe}' | '\u{ffff}')
                | (Self::Text | Self::Edi(_), '\0'..' ' | '\u{7f}'..'\u{a0}') => {
                    return Err(wrong(format!(
                        "the value has the control character U+{code:04X}: take it out in the query, or with the setting \"replace\""
                    )));
                }
                (Self::Edi(separators), _) if separators.guards(character) => {
                    let release = separators.release.ok_or_else(|| {
                        wrong(format!(
                            "the value has the character {character:?}, which is a separator of this file: take it out in the query, or with the setting \"replace\""
                        ))
                    })?;
                    written.extend([release, character]);
                }
                _ => written.push(character),
            }
        }
        Ok(written)
    }
}

/// The text of a single value. A missing one is empty.
pub fn text(value: &Value) -> Result<String, Error> {
    let value = as_text(value);
    match value.kind() {
        ValueKind::None => Ok(String::new()),
        ValueKind::Bool => Ok(value.is_true().to_string()),
        ValueKind::Number if !value.is_integer() => {
            Err(wrong("this number is not exact: compute in whole `units`, and divide with //"))
        }
        ValueKind::Number | ValueKind::String => Ok(value.to_string()),
        ValueKind::Undefined => Err(wrong("there is no such value: check the name of the column or variable")),
        _ => Err(wrong("this is not a single value: loop over it, or name one of its columns")),
    }
}
