//! What the fields of a record, or those of the whole answer, have turned out to hold.

use waybill_guest::Failure;
use waybill_guest::answers::Word;

use crate::Field;
use crate::text::{MOST_PIECES, Piece};

/// What stands at one field's place, which may occur several times or never.
#[derive(Clone, Default)]
pub struct Value {
    pieces: Vec<Piece>,
    occurrences: u64,
    pub(crate) is_null: bool,
}

impl Value {
    /// Adds an occurrence with its text. A word that is only repeated is kept once.
    pub fn add(&mut self, pieces: Vec<Piece>) {
        self.occurrences += 1;
        if !matches!(pieces.as_slice(), [new] if self.pieces.iter().any(|known| known.word.bytes() == new.word.bytes()))
        {
            self.pieces.extend(pieces);
            self.pieces.truncate(MOST_PIECES);
        }
    }
}

/// Finds values by the setting that names their fields.
#[derive(Clone, Copy)]
pub(crate) struct Values<'a> {
    pub fields: &'a [Field],
    pub values: &'a [Value],
}

impl<'a> Values<'a> {
    /// The word in each of the setting's fields.
    pub fn words(self, setting: &str) -> impl Iterator<Item = Result<Option<&'a Piece>, Failure>> {
        self.of(setting).map(|(Field { setting, place, .. }, value)| {
            if value.pieces.len() > 1 || (setting.ends_with("_count") && value.occurrences > 1) {
                return Err(format!(
                    "{place:?} has several values, or one in several pieces: check the setting {setting:?}"
                )
                .into());
            }
            Ok(value.pieces.first())
        })
    }

    pub fn optional(self, setting: &str) -> Result<Option<&'a Piece>, Failure> {
        self.words(setting).next().unwrap_or(Ok(None))
    }

    /// It is `None` only if the setting is not set.
    pub fn required(self, setting: &str) -> Result<Option<&'a Piece>, Failure> {
        if let Some((Field { place, .. }, _)) = self.of(setting).find(|(_, value)| value.pieces.is_empty()) {
            return Err(format!(
                "{place:?} is missing or empty: see what the answer says instead, and check the setting {setting:?}"
            )
            .into());
        }
        self.optional(setting)
    }

    pub fn pieces(self, setting: &str) -> Vec<Piece> {
        self.of(setting).flat_map(|(_, value)| value.pieces.iter().cloned()).collect()
    }

    /// Whether one of the setting's conditions holds, if it is set.
    pub fn holds(self, setting: &str) -> Option<bool> {
        let each = self.of(setting).map(|(field, value)| {
            let words = value.pieces.iter().map(|piece| piece.word.text().to_lowercase());
            let mut words = words.chain(value.is_null.then(|| "null".to_owned()));
            if field.one_of.is_empty() { value.occurrences > 0 } else { words.any(|word| field.one_of.contains(&word)) }
        });
        each.max()
    }

    /// The word that has failed one of the setting's conditions. The opposite of `true` or `false` needs no explanation.
    pub fn unexpected_word(self, setting: &str) -> Option<&'a Piece> {
        let mut words = self.of(setting).flat_map(|(_, value)| &value.pieces);
        words.find(|piece| !piece.word.is("true") && !piece.word.is("false"))
    }

    pub fn all_words(self) -> impl Iterator<Item = &'a Word> {
        self.values.iter().flat_map(|value| &value.pieces).map(|piece| &piece.word)
    }

    fn of(self, setting: &str) -> impl Iterator<Item = (&'a Field, &'a Value)> {
        self.fields.iter().zip(self.values).filter(move |(field, _)| field.setting == setting)
    }
}
