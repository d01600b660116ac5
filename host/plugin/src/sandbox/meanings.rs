//! What the partner's words for results mean: the reader's own table, overridden by the lists under `[answers]`.

use std::collections::BTreeMap;

use waybill_bundle::EVERY_OTHER_WORD;
use waybill_rules::answers::AnswerResult;

use crate::sandbox::bindings::findings::{Meaning, Verdict};
use crate::sandbox::reported::bounded;

/// The words are in upper case.
#[derive(Default)]
pub(crate) struct Meanings(BTreeMap<String, AnswerResult>);

impl Meanings {
    pub fn join(of_reader: Vec<Meaning>, of_manifest: &BTreeMap<String, AnswerResult>) -> Result<Self, String> {
        let mut all = BTreeMap::new();
        for Meaning { code, verdict } in of_reader {
            let result = match verdict {
                Verdict::Received => AnswerResult::Received,
                Verdict::Accepted => AnswerResult::Accepted,
                Verdict::PartlyAccepted => AnswerResult::PartlyAccepted,
                Verdict::Refused => AnswerResult::Refused,
            };
            let word = code.trim().to_uppercase();
            if word == EVERY_OTHER_WORD && result == AnswerResult::Accepted {
                return Err(
                    "the reader takes every unknown word (\"*\") for an acceptance; it must list the words one by one"
                        .to_owned(),
                );
            }
            if all.insert(word, result).is_some_and(|other| other != result) {
                return Err(format!("the reader gives the word {:?} two meanings; correct the reader", bounded(&code)));
            }
        }
        all.extend(of_manifest.clone());
        if all.is_empty() {
            return Err("the reader knows none of the partner's words for results, so it could read no answer; list them under [answers], as in `accepted = [\"OK\"]` and `refused = [\"ERROR\"]`".to_owned());
        }
        Ok(Self(all))
    }

    pub fn of(&self, word: &str) -> Option<AnswerResult> {
        self.0.get(&word.to_uppercase()).or_else(|| self.0.get(EVERY_OTHER_WORD)).copied()
    }
}
