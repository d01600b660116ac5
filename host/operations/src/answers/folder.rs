//! Where a destination's answers are fetched, and how that went last.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::answers::AnswerRules;
use waybill_store::answers::read::{self, LastRound};
use waybill_store::{Pool, Timestamp};

use crate::error::OperationError;
use crate::words::{at, period, sentence};

/// What `[answers]` says, and how the partner's folder was listed last.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AnswerFolder {
    /// The pattern of the answers' names.
    pub name: String,
    pub reader: String,
    /// How long after a delivery its answers are expected.
    pub period_seconds: u64,
    /// How often the folder is listed during that time.
    pub every_seconds: u64,
    /// How long the content of an answer is kept.
    pub keep_seconds: u64,
    /// When the folder was last listed with success.
    pub listed_at: Option<Timestamp>,
    /// Why the latest round could not fetch everything.
    pub problem: Option<String>,
}

impl AnswerFolder {
    /// `None` unless the destination's stored rules have `[answers]`.
    pub(crate) async fn read(
        pool: &Pool,
        destination: Uuid,
        stored_rules: &serde_json::Value,
    ) -> Result<Option<Self>, OperationError> {
        let Some(rules) = AnswerRules::from_stored(stored_rules)? else { return Ok(None) };
        let LastRound { listed_at, problem } = read::last_round(pool, destination).await?.unwrap_or_default();
        let AnswerRules { name, reader, period_seconds, every_seconds, keep_seconds, .. } = rules;
        Ok(Some(Self { name: name.into(), reader, period_seconds, every_seconds, keep_seconds, listed_at, problem }))
    }

    /// A label and a few words for each fact.
    pub fn in_words(&self) -> Vec<(&'static str, String)> {
        let length = |seconds| period(Duration::from_secs(seconds));
        let (every, within) = (length(self.every_seconds), length(self.period_seconds));
        let mut facts = vec![
            ("Answers", format!("{}, read by {}, and kept for {}", self.name, self.reader, length(self.keep_seconds))),
            ("Fetched", format!("every {every} for {within} after a delivery")),
            ("Last fetched", self.listed_at.map_or_else(|| "not yet".to_owned(), |time| at(time.0))),
        ];
        facts.extend(self.problem.as_deref().map(|problem| ("Fetching fails", sentence(problem))));
        facts
    }
}
