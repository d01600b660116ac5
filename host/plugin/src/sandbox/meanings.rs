//! What the partner's words for results mean: the reader's own table, overridden by the lists under `[answers]`.

use std::collections::{BTreeMap, BTreeSet};

use waybill_bundle::{AnswerTerms, EVERY_OTHER_WORD};
use waybill_rules::answers::AnswerResult;

use crate::sandbox::bindings::findings::{Meaning, Verdict};
use crate::sandbox::reported::bounded;

/// The words are in upper case.
#[derive(Default)]
pub(crate) struct Meanings {
    all: BTreeMap<String, AnswerResult>,
    of_manifest: BTreeMap<String, AnswerResult>,
    notices: BTreeSet<String>,
    /// Refusals are returns. A record then refuses nothing only if a word says so.
    pub reads_returns: bool,
}

impl Meanings {
    pub fn join(of_reader: Vec<Meaning>, of_manifest: &BTreeMap<String, AnswerResult>) -> Result<Self, String> {
        let mut all = BTreeMap::new();
        for Meaning { code, verdict } in of_reader {
            let result = result_of(verdict);
            let word = code.trim().to_uppercase();
            if word == EVERY_OTHER_WORD && result == AnswerResult::Accepted {
                return Err(
                    "the reader treats every unknown result code (\"*\") as an acceptance; it must list the codes one \
                     by one"
                        .to_owned(),
                );
            }
            if all.insert(word, result).is_some_and(|other| other != result) {
                return Err(format!(
                    "the reader gives the result code {:?} two meanings; correct the reader",
                    bounded(&code)
                ));
            }
        }
        all.extend(of_manifest.clone());
        if all.is_empty() {
            return Err(
                "the reader knows none of the partner's result codes, so it cannot read any answer; list them under \
                 [answers], as in `accepted = [\"OK\"]` and `refused = [\"ERROR\"]`"
                    .to_owned(),
            );
        }
        Ok(Self { all, of_manifest: of_manifest.clone(), ..Self::default() })
    }

    pub fn with_terms(self, terms: &AnswerTerms) -> Self {
        Self { notices: terms.notices.clone(), reads_returns: terms.reads_returns, ..self }
    }

    /// The meaning of a word that is listed by itself, and not only as `*`.
    pub fn of_listed_word(&self, word: &str) -> Option<AnswerResult> {
        self.all.get(&word.to_uppercase()).copied()
    }

    /// A statement's result, and whether it is a notice. The bundle's lists come first, then what the reader says of this
    /// statement, and then its table.
    pub fn of_statement(&self, word: &str, verdict: Option<Verdict>, is_notice: bool) -> (Option<AnswerResult>, bool) {
        let word = word.to_uppercase();
        if let Some(listed) = self.of_manifest.get(&word) {
            return (Some(*listed), self.notices.contains(&word));
        }
        let result = verdict.map(result_of).or(self.all.get(&word).or_else(|| self.all.get(EVERY_OTHER_WORD)).copied());
        (result, is_notice && result != Some(AnswerResult::Refused))
    }
}

pub(crate) const fn result_of(verdict: Verdict) -> AnswerResult {
    match verdict {
        Verdict::Received => AnswerResult::Received,
        Verdict::Accepted => AnswerResult::Accepted,
        Verdict::PartlyAccepted => AnswerResult::PartlyAccepted,
        Verdict::Refused => AnswerResult::Refused,
    }
}
