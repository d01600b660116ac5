//! How an acknowledgment's name can identify a delivery without its key: by the name of our file, or its serial number.

use super::{NameError, NamePattern, Parts, Piece, Placeholder, last_part, matches_pieces};
use crate::answers::TieBy;
use crate::job::quotes::Quote;

impl NamePattern {
    /// Parses the name pattern of an acknowledgment, which may also have `{serial}`. That matches any whole run of
    /// digits.
    pub fn parse_acknowledgment(text: &str) -> Result<Self, NameError> {
        let Some((before, after)) = text.split_once("{serial}") else { return Self::parse(text) };
        let blurs = |next: char| next.is_ascii_digit() || "*{}".contains(next);
        if before.ends_with(blurs) || after.starts_with(blurs) || after.contains('/') || after.contains("{serial}") {
            return Err(NameError::Unusable {
                name: text.to_owned(),
                why: "{serial} may appear only once, after the last `/`, and without a digit, `*` or placeholder next \
                    to it",
            });
        }
        let pieces = [Self::parse(before)?.pieces, vec![Piece::Serial], Self::parse(after)?.pieces].concat();
        Ok(Self { text: text.to_owned(), pieces, removed_within: None })
    }

    /// True if it has `{serial}`.
    pub fn names_the_serial(&self) -> bool {
        self.pieces.contains(&Piece::Serial)
    }

    /// The numbers in `name` that `{serial}` could match. There may be several if it has a `*` beside it.
    pub(crate) fn serials_in<'a>(&self, name: &'a str, parts: Parts<'_>) -> Vec<&'a str> {
        let mut halves = self.pieces.split(|piece| *piece == Piece::Serial);
        let (Some(before), Some(after)) = (halves.next(), halves.next()) else { return Vec::new() };
        let (mut serials, mut at) = (Vec::new(), 0);
        for run in name.as_bytes().chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit()) {
            let end = at + run.len();
            let fits = |pieces, text: Option<&str>| text.is_some_and(|text| matches_pieces(pieces, text, parts));
            if run.iter().all(u8::is_ascii_digit) && fits(before, name.get(..at)) && fits(after, name.get(end..)) {
                serials.extend(name.get(at..end));
            }
            at = end;
        }
        serials
    }

    /// The part of our file's name that the pattern contains, unless a `*` beside it leaves room for a longer name.
    pub fn quoted_name(&self, parts: Parts<'_>) -> Option<Quote> {
        let name = last_part(parts.final_name);
        if self.carries(parts, |placeholder| placeholder == Placeholder::FinalName) {
            return Some(Quote::new(TieBy::Name, name));
        }
        self.carries(parts, |placeholder| matches!(placeholder, Placeholder::FinalStem | Placeholder::FinalNameStem))
            .then(|| Quote::new(TieBy::Stem, Placeholder::FinalNameStem.stands_for(parts)))
    }
}
