//! A row label, which a partner quotes in place of the row's key, and the digest under which the ledger stores it.

use uuid::Uuid;

use crate::RowSecret;

#[derive(Debug, Clone, Copy)]
pub enum RowLabel<'a> {
    Word(&'a str),
    Line(u64),
    /// A position in a list. The same position in a list of another length is a different label.
    Position {
        row: u64,
        of: u64,
    },
}

impl RowLabel<'_> {
    /// The digest is stored, so its form must never change. It cannot collide with a key's digest, because its input has a
    /// null character and no identifier in an answer does.
    pub fn digest(self, secret: &RowSecret) -> Uuid {
        match self {
            Self::Word(word) => secret.key(["\0word", word.trim()]),
            Self::Line(line) => secret.key(["\0line", &line.to_string()]),
            Self::Position { row, of } => secret.key(["\0position", &row.to_string(), &of.to_string()]),
        }
    }
}
