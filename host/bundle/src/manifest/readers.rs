//! The readers of a manifest, which are written as one `[answers]` or as several `[[answers]]`.

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::component_file::answers::{AnswerTerms, WrittenAnswers};
use crate::document::{Document, DocumentError};

/// Each of them may have to open every answer.
const MOST_READERS: usize = 8;

#[derive(Default)]
pub(super) struct WrittenReaders(Vec<WrittenAnswers>);

impl WrittenReaders {
    pub fn check(self, document: &Document<'_>) -> Result<Vec<AnswerTerms>, DocumentError> {
        let mut readers: Vec<AnswerTerms> = Vec::new();
        for (index, written) in self.0.into_iter().enumerate() {
            let at = index.to_string();
            let terms = written.check(&at, document)?;
            let fault = |what: &str| Err(document.fault(&["answers", &at], what));
            if index == MOST_READERS {
                return fault(&format!("a bundle can have at most {MOST_READERS} readers; remove one [[answers]]"));
            }
            if readers.contains(&terms) {
                return fault("this [[answers]] repeats an earlier one, which would take all of its files; remove it");
            }
            readers.push(terms);
        }
        Ok(readers)
    }
}

/// An untagged enum would lose the line and the cause of an error.
impl<'de> Deserialize<'de> for WrittenReaders {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(OneOrSeveral).map(Self)
    }
}

struct OneOrSeveral;

impl<'de> Visitor<'de> for OneOrSeveral {
    type Value = Vec<WrittenAnswers>;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<Self::Value, A::Error> {
        WrittenAnswers::deserialize(MapAccessDeserializer::new(table)).map(|only| vec![only])
    }

    fn visit_seq<A: SeqAccess<'de>>(self, tables: A) -> Result<Self::Value, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(tables))
    }
}
