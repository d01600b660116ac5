//! Maps the partner's result codes, which the code calls words, to results such as accepted or refused. The reader has its
//! own table, and the lists under `[answers]` override it.

use std::collections::{BTreeMap, BTreeSet};

use waybill_bundle::{AnswerTerms, EVERY_OTHER_WORD};
use waybill_rules::answers::AnswerResult;

use crate::sandbox::bindings::findings::{Meaning, Verdict};
use crate::sandbox::reported::bounded;

/// The meanings of the result codes, which are stored in upper case.
#[derive(Default)]
pub(crate) struct Meanings {
    all: BTreeMap<String, AnswerResult>,
    of_manifest: BTreeMap<String, AnswerResult>,
    notices: BTreeSet<String>,
    /// The refusals that this reader finds are a bank's returns. Only a result code can then show that a record refuses
    /// nothing.
    pub reads_returns: bool,
    /// The reader puts an X12 functional group before a delivery's number.
    pub names_functional_groups: bool,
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
        Self {
            notices: terms.notices.clone(),
            reads_returns: terms.reads_returns,
            names_functional_groups: terms.reads_x12(),
            ..self
        }
    }

    /// The meaning of a result code that is listed explicitly, and not only through `*`.
    pub fn of_listed_word(&self, word: &str) -> Option<AnswerResult> {
        self.all.get(&word.to_uppercase()).copied()
    }

    /// Returns the result of one statement in an answer, and whether it is a notice. The bundle's lists take precedence,
    /// then the reader's verdict on this statement, and then the reader's table.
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
