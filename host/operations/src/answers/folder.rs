//! Describes where a destination's answers are fetched from, and the result of the latest fetch.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::answers::AnswerRules;
use waybill_store::answers::read::{self, LastRound};
use waybill_store::{Pool, Timestamp};

use crate::error::OperationError;
use crate::text::words::{at, period, sentence};

/// What `[answers]` says, and how the partner's folder was listed last.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AnswerFolder {
    #[serde(flatten)]
    pub first_reader: AnswerReader,
    /// The readers after the first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_readers: Vec<AnswerReader>,
    /// When the folder was last listed with success.
    pub listed_at: Option<Timestamp>,
    /// Why the latest round could not fetch everything.
    pub problem: Option<String>,
}

/// One reader, and the files that it reads.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AnswerReader {
    /// The pattern of the answers' names.
    pub name: String,
    pub reader: String,
    /// How long after a delivery its answers are expected.
    pub period_seconds: u64,
    /// How often the folder is listed during that time.
    pub every_seconds: u64,
    /// How long the content of an answer is kept.
    pub keep_seconds: u64,
    /// What the partner has not refused within the period counts as accepted.
    #[serde(default)]
    pub accepts_by_silence: bool,
}

impl AnswerFolder {
    /// `None` unless the destination's stored rules have `[answers]`.
    pub(crate) async fn read(
        pool: &Pool,
        destination: Uuid,
        stored_rules: &serde_json::Value,
    ) -> Result<Option<Self>, OperationError> {
        let mut readers = AnswerRules::from_stored(stored_rules)?.into_iter().map(AnswerReader::of);
        let Some(first_reader) = readers.next() else { return Ok(None) };
        let LastRound { listed_at, problem } = read::last_round(pool, destination).await?.unwrap_or_default();
        Ok(Some(Self { first_reader, other_readers: readers.collect(), listed_at, problem }))
    }

    /// A label and a few words for each fact.
    pub fn in_words(&self) -> Vec<(&'static str, String)> {
        let readers = std::iter::once(&self.first_reader).chain(&self.other_readers);
        let mut facts: Vec<_> = readers.flat_map(AnswerReader::in_words).collect();
        facts.push(("Last fetched", self.listed_at.map_or_else(|| "not yet".to_owned(), |time| at(time.0))));
        facts.extend(self.problem.as_deref().map(|problem| ("Fetching fails", sentence(problem))));
        facts
    }
}

impl AnswerReader {
    fn of(rules: AnswerRules) -> Self {
        let AnswerRules { name, reader, period_seconds, every_seconds, keep_seconds, accepts_by_silence, .. } = rules;
        Self { name: name.into(), reader, period_seconds, every_seconds, keep_seconds, accepts_by_silence }
    }

    fn in_words(&self) -> [(&'static str, String); 2] {
        let length = |seconds| period(Duration::from_secs(seconds));
        let (every, within) = (length(self.every_seconds), length(self.period_seconds));
        let silence = if self.accepts_by_silence { ", after which silence means acceptance" } else { "" };
        [
            ("Answers", format!("{}, read by {}, and kept for {}", self.name, self.reader, length(self.keep_seconds))),
            ("Fetched", format!("every {every} for {within} after a delivery{silence}")),
        ]
    }
}
