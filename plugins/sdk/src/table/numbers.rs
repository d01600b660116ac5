//! The setting `row_numbers`: how the partner counts the rows of a file that has them in the query's order.

use crate::{Declaration, Failure, Job, Label, Output};

const SETTING: &str = "row_numbers";

/// The number that the partner quotes for a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RowNumbers {
    /// The partner quotes none.
    None,
    /// The line of the file, from 1. A header counts.
    Line,
    /// The same, but a row with a line break in it is known to count once.
    Record,
    /// From 1, without a header.
    Row,
    /// From 0, without a header.
    Index,
    /// The partner gives one result for each row, in the file's order.
    Position,
}

impl RowNumbers {
    const WORDS: [(&str, Self); 6] = [
        ("none", Self::None),
        ("line", Self::Line),
        ("record", Self::Record),
        ("row", Self::Row),
        ("index", Self::Index),
        ("position", Self::Position),
    ];

    /// `has_lines` says that each row is one line of the file.
    pub fn declared(has_lines: bool) -> Declaration {
        let words = Self::WORDS.iter().filter(|(_, way)| has_lines || !matches!(way, Self::Line | Self::Record));
        Declaration::choice(SETTING, &words.map(|(word, _)| *word).collect::<Vec<_>>())
    }

    pub fn read(job: &Job) -> Result<Self, Failure> {
        job.one_of(SETTING, &Self::WORDS)
    }

    /// Labels the first `rows` rows of the query.
    pub fn report(self, output: &mut Output<'_>, query: &str, has_header: bool, rows: u64) -> Result<(), Failure> {
        let (label, first): (fn(u64) -> Label, u64) = match self {
            Self::None => return Ok(()),
            Self::Line | Self::Record => (Label::Line, 1 + u64::from(has_header)),
            Self::Row => (Label::Line, 1),
            Self::Index => (Label::Line, 0),
            Self::Position => (Label::Position, 1),
        };
        (0..rows).try_for_each(|row| output.label_row(query, row, label(first + row)))
    }
}
