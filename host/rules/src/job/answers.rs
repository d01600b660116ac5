//! Rules about acknowledgments that several crates share: when a file's name matches it to a delivery, and what follows
//! from a reader's answer, or from a refusal that only a destination plugin has read.

use serde::Deserialize;

use super::evidence::{A_VALUE, Acknowledged, Receipt};
use super::names::{NamePattern, Parts};
use super::on_record::AttemptOnRecord;
use crate::answers::AnswerResult;

/// Begins [`Acknowledged::reason`] of an answer that a plugin read, and not the host.
const READ_BY_PLUGIN: &str = super::evidence_codes::READ_BY_PLUGIN.text;

/// True if the file `name`, which fits `pattern`, can only be about this delivery key. If final names are reused, the
/// final name alone is not enough. This is checked for a bundle when it is loaded, and for each answer when it is read.
pub fn name_identifies_the_key(pattern: &NamePattern, name: &str, names_reused: bool, parts: Parts<'_>) -> bool {
    // Substitute a key that no name can contain. The name then stops matching only if the pattern has the key in it.
    pattern.ties_the_key(parts) && !(names_reused && pattern.matches(name, Parts { key: "\u{1}", ..parts }))
}

/// An answer as a plugin reported it.
#[derive(Debug, Deserialize)]
pub struct ReportedAnswer {
    pub name: String,
    pub says: String,
    #[serde(default)]
    delivery_key: String,
    attempt: Option<String>,
    #[serde(default)]
    extra: Vec<(String, String)>,
}

impl ReportedAnswer {
    /// Reads the answer from the plugin's report in a receipt, if there is one.
    pub fn of(receipt: &Receipt) -> Option<Self> {
        Self::deserialize(receipt.reported.as_ref()?.get("acknowledgment")?).ok()
    }

    /// The plugin's remarks on the answer, each as `name: value`.
    pub fn remarks(&self) -> Vec<String> {
        self.extra.iter().map(|(name, value)| format!("{name}: {value}")).collect()
    }

    /// False only if it clearly names another delivery or another attempt.
    fn may_be_about(&self, parts: Parts<'_>) -> bool {
        let is_another_attempt = |named: &str| {
            uuid::Uuid::try_parse(named).is_ok_and(|named| uuid::Uuid::try_parse(parts.attempt) != Ok(named))
        };
        (self.delivery_key == parts.key || self.delivery_key.contains(A_VALUE))
            && !self.attempt.as_deref().is_some_and(is_another_attempt)
    }
}

impl Receipt {
    /// Adds a reader's answer, or the removal of a trigger file, to the acknowledgments. They stay sorted: those that
    /// speak against the delivery come first, then the others from the most to the least informative.
    pub fn count_answer(&mut self, answer: Acknowledged) {
        self.acknowledgments.push(answer);
        self.acknowledgments.sort_by_key(|one| match AnswerResult::from_code(&one.says) {
            Some(AnswerResult::Refused) | None => 0,
            Some(AnswerResult::PartlyAccepted) => 1,
            Some(AnswerResult::Accepted) => 2,
            Some(AnswerResult::Received) => 3,
        });
    }

    /// Adds a refusal that the plugin reported to the receipt's acknowledgments, so that it prevents Completed just
    /// like one that the host read. A plugin's report can only count against a delivery. `old_answers` are the files
    /// from before the attempt, which a plugin cannot tell from new ones.
    pub fn count_reported_refusal(&mut self, parts: Parts<'_>, old_answers: &[String]) {
        let Some(reported) = ReportedAnswer::of(self) else { return };
        let is_known = |read: &Acknowledged| read.name == reported.name && read.says == reported.says;
        if !matches!(reported.says.as_str(), "refused" | "duplicate")
            || !reported.may_be_about(parts)
            || old_answers.contains(&reported.name)
            || self.acknowledgments.iter().any(is_known)
        {
            return;
        }
        let reason = Some(format!("{READ_BY_PLUGIN} {}", reported.remarks().join("; ")).trim_end().to_owned());
        let ReportedAnswer { name, says, .. } = reported;
        // Acknowledgments that speak against the delivery come first.
        let key = Some(parts.key.to_owned());
        self.acknowledgments.insert(0, Acknowledged { name, says, key, attempt: None, sha256: None, reason });
    }
}

impl Acknowledged {
    /// Makes an acknowledgment of exactly this attempt from the file `name`. It has no reason, because the partner's
    /// text may quote the tenant's data.
    pub fn of_attempt(attempt: &AttemptOnRecord, name: String, result: AnswerResult) -> Self {
        let (key, id) = (attempt.job.delivery_key.clone(), attempt.job.attempt.to_string());
        Self { name, says: result.code().to_owned(), key: Some(key), attempt: Some(id), sha256: None, reason: None }
    }

    /// True if the partner says that it has the file, whatever it has decided about the rows.
    pub fn proves_arrival(&self) -> bool {
        AnswerResult::from_code(&self.says).is_some_and(|result| result != AnswerResult::Refused)
    }

    /// True if the partner says no more than that the file has arrived.
    pub fn is_only_a_receipt(&self) -> bool {
        self.says == AnswerResult::Received.code()
    }

    /// The plugin's remarks, which may be empty, if [`Receipt::count_reported_refusal`] added this answer.
    pub fn read_by_plugin(&self) -> Option<&str> {
        self.reason.as_deref()?.strip_prefix(READ_BY_PLUGIN).map(str::trim_start)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_readers_answer_takes_its_place_behind_what_speaks_against_the_delivery() {
        let attempt = crate::job::on_record::tests::attempt("", Vec::new());
        let mut receipt = Receipt::default();
        for result in AnswerResult::ALL {
            receipt.count_answer(Acknowledged::of_attempt(&attempt, "a".to_owned(), result));
        }
        let order: Vec<_> =
            receipt.acknowledgments.iter().map(|one| (one.says.as_str(), one.proves_arrival())).collect();
        assert_eq!(order, [("refused", false), ("partly_accepted", true), ("accepted", true), ("received", true)]);
    }

    #[test]
    fn only_a_new_refusal_of_this_attempt_counts() {
        let (ours, another) = (uuid::Uuid::from_u128(1).to_string(), uuid::Uuid::from_u128(2).to_string());
        for (name, says, key, attempt, counts) in [
            ("new", "refused", "k", None, true),
            ("new", "duplicate", "k", Some(&ours), true),
            ("new", "accepted", "k", None, false),
            ("new", "pending", "k", None, false),
            ("new", "refused", "other", None, false),
            ("new", "refused", "k", Some(&another), false),
            ("old", "refused", "k", None, false),
        ] {
            let told = json!({ "name": name, "says": says, "delivery_key": key, "attempt": attempt, "extra": [["row 7", "no IBAN"]] });
            let mut receipt = Receipt { reported: Some(json!({ "acknowledgment": told })), ..Receipt::default() };
            receipt.count_reported_refusal(Parts { key: "k", attempt: &ours, final_name: "f" }, &["old".to_owned()]);
            let counted: Vec<_> = receipt.acknowledgments.iter().map(Acknowledged::read_by_plugin).collect();
            assert_eq!(counted, Vec::from_iter(counts.then_some(Some("row 7: no IBAN"))), "{told}");
        }
    }
}
