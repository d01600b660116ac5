//! Findings that point to their words, for a parser that leaves decoding and unescaping to this library.

use super::{Verdict, Word};

const MOST_REASONS: usize = 8;
pub(super) const MOST_WORD_BYTES: usize = 1024;

/// Some bytes of the answer.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Span {
    pub at: u64,
    pub length: u32,
}

/// How the file writes special characters within a word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Escaping {
    Plain,
    /// Entities and character references, such as `&amp;`.
    Xml,
    /// A quotation mark is written twice, as in CSV.
    DoubledQuotes,
}

/// How a whole answer writes its words. It is resolved before a finding's own [`Escaping`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Notation {
    /// With JSON's escapes. Point to what stands between a string's quotation marks.
    Json,
    /// In lines that are wrapped at any place, so that a line break within a word is no part of it.
    Wrapped,
}

/// What a [`Finding`] is about.
#[derive(Debug, Clone, PartialEq)]
pub enum Subject {
    File,
    Row(Vec<Span>),
    Group(Span),
}

/// A [`TextFinding`](super::TextFinding) whose words are still in the file.
#[derive(Debug, Clone, PartialEq)]
pub struct Finding {
    pub delivery: Option<Span>,
    pub subject: Subject,
    pub code: Span,
    pub reason: Vec<Span>,
    pub escaping: Escaping,
}

/// Names a row without its key.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum RowNumber {
    /// The partner's number for a line of our file.
    Line(Span),
    /// The answer has a result for each of our rows, in their order.
    Position(Place),
}

/// A result's number, from 1, and the number of all results.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Place {
    pub row: u32,
    pub of: u32,
}

/// A finding, with what its place in the answer adds to its words.
#[derive(Debug, Clone, PartialEq)]
pub struct Statement {
    pub finding: Finding,
    /// The row that is meant. The finding's subject must then be the file.
    pub row: Option<RowNumber>,
    /// The result, where it does not follow from the word.
    pub verdict: Option<Verdict>,
    /// A person should read the reason although nothing is refused.
    pub is_notice: bool,
}

/// A number of rows that the partner states. Without `code` and `verdict`, they are all the rows of the file.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Count {
    pub delivery: Option<Span>,
    pub rows: Span,
    pub code: Option<Span>,
    pub verdict: Option<Verdict>,
    pub escaping: Escaping,
}

impl Finding {
    /// A result for the delivered file as a whole. `code` is the partner's word for it, which is shown also to people who
    /// may not see the content of files.
    pub fn file(code: &Word) -> Self {
        let code = code.trim().span();
        Self { delivery: None, subject: Subject::File, code, reason: Vec::new(), escaping: Escaping::Plain }
    }

    /// A result for one row, with a word for each column of its key.
    pub fn row<'a>(key: impl IntoIterator<Item = &'a Word>, code: &Word) -> Self {
        Self { subject: Subject::Row(key.into_iter().map(|word| word.trim().span()).collect()), ..Self::file(code) }
    }

    /// A result for several rows that the answer names only together.
    pub fn group(name: &Word, code: &Word) -> Self {
        Self { subject: Subject::Group(name.trim().span()), ..Self::file(code) }
    }

    /// Adds the word that names the delivery: our key, our file's name or stem, the serial number or the builder's reference.
    #[must_use]
    pub fn of(self, delivery: &Word) -> Self {
        Self { delivery: Some(delivery.trim().span()), ..self }
    }

    /// Adds a word that says why. It is left out if it is blank or there are eight already, and shortened if it is too long.
    #[must_use]
    pub fn because(mut self, reason: &Word) -> Self {
        let reason = reason.trim();
        let is_within_character = |at: usize| reason.bytes().get(at).is_some_and(|byte| byte & 0xC0 == 0x80);
        let end = (MOST_WORD_BYTES - 3..=MOST_WORD_BYTES).rfind(|at| !is_within_character(*at));
        if !reason.is_blank() && self.reason.len() < MOST_REASONS {
            self.reason.push(reason.slice(0..end.unwrap_or(MOST_WORD_BYTES)).span());
        }
        self
    }

    /// Says how the file writes special characters in this finding's words.
    #[must_use]
    pub fn escaped(self, escaping: Escaping) -> Self {
        Self { escaping, ..self }
    }
}

impl From<Finding> for Statement {
    fn from(finding: Finding) -> Self {
        Self { finding, row: None, verdict: None, is_notice: false }
    }
}

impl Count {
    /// The number of rows that the partner found in the file.
    pub fn total(rows: &Word) -> Self {
        Self { delivery: None, rows: rows.trim().span(), code: None, verdict: None, escaping: Escaping::Plain }
    }

    /// A number of rows that have the result `code`.
    pub fn with_result(rows: &Word, code: &Word) -> Self {
        Self { code: Some(code.trim().span()), ..Self::total(rows) }
    }

    /// Adds the word that names the delivery, as [`Finding::of`] does.
    #[must_use]
    pub fn of(self, delivery: &Word) -> Self {
        Self { delivery: Some(delivery.trim().span()), ..self }
    }
}
