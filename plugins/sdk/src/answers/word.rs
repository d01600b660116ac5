//! A piece of the answer, with its place.

use std::borrow::Cow;
use std::ops::Range;

use super::{Escaping, Span, decoding};

/// Some bytes of the answer, such as a line or a field, and where they stand in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Word {
    at: u64,
    bytes: Vec<u8>,
}

impl Word {
    /// The bytes that stand at this offset of the answer.
    pub fn new(at: u64, bytes: impl Into<Vec<u8>>) -> Self {
        Self { at, bytes: bytes.into() }
    }

    pub fn span(&self) -> Span {
        Span { at: self.at, length: u32::try_from(self.bytes.len()).unwrap_or(u32::MAX) }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Its text without the blanks around it. What is not UTF-8 becomes U+FFFD.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.bytes.trim_ascii())
    }

    /// Its text as a finding has it: without control characters or blanks around it.
    pub fn decoded(&self) -> String {
        decoding::text(&self.bytes, None, Escaping::Plain)
    }

    /// True if it is this text, in any case of the ASCII letters and without the blanks around it.
    pub fn is(&self, text: &str) -> bool {
        self.bytes.trim_ascii().eq_ignore_ascii_case(text.as_bytes())
    }

    pub fn is_blank(&self) -> bool {
        self.is("")
    }

    /// The bytes of a range, counted from 0, as for a field of fixed width. What lies past its end is left out.
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> Self {
        let [start, end] = [range.start, range.end].map(|place| place.min(self.bytes.len()));
        Self::new(self.at + start as u64, self.bytes.get(start..end).unwrap_or_default())
    }

    /// This word without the blanks around it.
    #[must_use]
    pub fn trim(&self) -> Self {
        let start = self.bytes.len() - self.bytes.trim_ascii_start().len();
        self.slice(start..self.bytes.trim_ascii_end().len())
    }

    /// The fields between the separators, with the empty ones.
    pub fn split(&self, separator: u8) -> Vec<Self> {
        let mut at = self.at;
        let field = |bytes: &[u8]| {
            let word = Self::new(at, bytes);
            at += bytes.len() as u64 + 1;
            word
        };
        self.bytes.split(|byte| *byte == separator).map(field).collect()
    }
}
