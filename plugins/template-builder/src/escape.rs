//! A value as the file's format writes it, so that data never becomes structure.

use minijinja::value::ValueKind;
use minijinja::{Error, ErrorKind, Value};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Xml,
    Json,
    Text,
}

impl Format {
    pub fn escaped(self, value: &Value) -> Result<String, Error> {
        let plain = text(value)?;
        match self {
            Self::Json if value.is_none() => Ok("null".to_owned()),
            _ if value.is_safe() || value.kind() != ValueKind::String => Ok(plain),
            Self::Json => Ok(format!("\"{}\"", self.characters(&plain)?)),
            Self::Xml | Self::Text => self.characters(&plain),
        }
    }

    fn characters(self, plain: &str) -> Result<String, Error> {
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
                (Self::Xml, '\0'..' ' | '\u{fffe}' | '\u{ffff}') | (Self::Text, '\0'..' ' | '\u{7f}'..'\u{a0}') => {
                    return Err(wrong(format!(
                        "the value has the control character U+{code:04X}: take it out in the query, or with the setting \"replace\""
                    )));
                }
                _ => written.push(character),
            }
        }
        Ok(written)
    }
}

/// The text of a single value. A missing one is empty.
pub fn text(value: &Value) -> Result<String, Error> {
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

pub fn wrong(why: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidOperation, why.into())
}
