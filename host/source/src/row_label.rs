//! What a partner quotes in place of a row's key, and the digest by which the record knows it.

use uuid::Uuid;

use crate::RowSecret;

#[derive(Debug, Clone, Copy)]
pub enum RowLabel<'a> {
    Word(&'a str),
    Line(u64),
    /// A place in a list. The same place in a list of another length is another label.
    Position {
        row: u64,
        of: u64,
    },
}

impl RowLabel<'_> {
    /// It is stored, so its form never changes. No word of an answer has a null character, so it is no key's digest.
    pub fn digest(self, secret: &RowSecret) -> Uuid {
        match self {
            Self::Word(word) => secret.key(["\0word", word.trim()]),
            Self::Line(line) => secret.key(["\0line", &line.to_string()]),
            Self::Position { row, of } => secret.key(["\0position", &row.to_string(), &of.to_string()]),
        }
    }
}
