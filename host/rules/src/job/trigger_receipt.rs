//! Treats the partner's removal of a trigger file as confirmation that it has received the data file.
//!
//! The trigger's absence counts only if the server confirmed its upload. It does not count if anything else could
//! explain it: a listing that may be stale, a folder that shows no files, a data file that our own read-back may have
//! removed, or a person who has given the delivery up and may have deleted its files.

use super::evidence::{Acknowledged, Answer, Evidence, Receipt};
use super::facts::Found;
use super::names::Parts;
use super::on_record::{AttemptOnRecord, Recorded};
use super::read_back::unconfirmed_read;
use super::status::Status;

const REMOVED: &str = super::evidence_codes::TRIGGER_REMOVED.text;

/// The triggers whose absence would now be a receipt. The list is empty if nothing could count.
pub fn awaited_triggers(attempt: &AttemptOnRecord, recorded: &Recorded) -> Vec<String> {
    let Some(expected) = &attempt.expected else { return Vec::new() };
    let id = attempt.job.attempt.to_string();
    let parts = Parts { key: &attempt.job.delivery_key, attempt: &id, final_name: &expected.name };
    let contract = &recorded.contract;
    let is_settled = contract.settle.is_none_or(|settle| attempt.since_settled >= settle);
    let is_hidden = recorded.then.is_hidden() || recorded.now.is_hidden();
    if !attempt.fenced || attempt.status == Status::Failed || !is_settled || is_hidden {
        return Vec::new();
    }
    let mut awaited = Vec::new();
    for trigger in contract.auxiliary.iter().filter(|file| file.trigger) {
        let mut puts = attempt.evidence.iter().filter_map(Evidence::look).flat_map(|look| &look.auxiliary);
        match puts.find(|put| put.answer == Answer::Acknowledged && trigger.name.matches(&put.name, parts)) {
            Some(put) => awaited.extend(trigger.removed_within().map(|_| put.name.clone())),
            // The partner was not told to take the file.
            None => return Vec::new(),
        }
    }
    awaited
}

/// The receipt, if `observation` shows that all of the [`awaited_triggers`] are gone.
pub fn receipt(attempt: &AttemptOnRecord, recorded: &Recorded, observation: &Receipt) -> Option<Acknowledged> {
    let awaited = awaited_triggers(attempt, recorded);
    let is_gone =
        |name: &String| observation.triggers.iter().any(|look| look.at == *name && look.found == Found::Absent);
    let receipts = attempt.evidence.iter().filter_map(Evidence::look).chain([observation]);
    let may_be_taken_by_us = unconfirmed_read(receipts.filter_map(|receipt| receipt.look.as_ref())).is_some();
    // A file that could not be read may be a refusal.
    if !awaited.iter().all(is_gone) || may_be_taken_by_us || observation.unread.is_some() {
        return None;
    }
    let received =
        Acknowledged::of_attempt(attempt, awaited.into_iter().next()?, crate::answers::AnswerResult::Received);
    Some(Acknowledged { reason: Some(REMOVED.to_owned()), ..received })
}

/// True if `answer` is a [`receipt`].
pub fn is_receipt(answer: &Acknowledged) -> bool {
    answer.reason.as_deref() == Some(REMOVED)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;
    use crate::job::contract::Contract;
    use crate::job::facts::{FileFacts, Listing, Sha256};
    use crate::job::on_record::tests::{attempt, baseline};
    use crate::job::read_back::NOT_SEEN_AFTER_READ;

    const AGREED: &str =
        "settle_seconds = 5\nauxiliary = [{ name = '{final}.done', trigger = true, removed_within_seconds = 60 }]";

    #[test]
    fn a_missing_trigger_is_a_receipt_only_if_nothing_else_explains_it() {
        let contract = |text: &str| toml::from_str::<Contract>(text).unwrap();
        let listing = |at: &str, found| Listing { at: at.to_owned(), found, sha256: None, hashed_by: None };
        let sent = |then: &str, answer: &str| {
            let put = json!({ "name": "a.csv.done", "trigger": true, "answer": answer, "why": "cut" });
            let put = serde_json::from_value(json!({ "evidence": "receipt", "auxiliary": [put] })).unwrap();
            AttemptOnRecord {
                expected: Some(FileFacts { name: "a.csv".to_owned(), bytes: 1, sha256: Sha256([0; 32]) }),
                fenced: true,
                since_settled: Duration::from_secs(5),
                ..attempt("then", vec![baseline(Some(contract(then))), put])
            }
        };
        let counts = |attempt: &AttemptOnRecord, now: &str, seen: &Receipt| {
            receipt(attempt, &Recorded::of(attempt, &contract(now), "now"), seen).is_some()
        };
        let gone = Receipt { triggers: vec![listing("a.csv.done", Found::Absent)], ..Receipt::default() };
        let confirmed = sent(AGREED, "acknowledged");
        assert!(counts(&confirmed, AGREED, &gone));
        assert!(counts(&confirmed, &AGREED.replace("60", "90"), &gone), "only the period has changed");

        let plain = AGREED.replace(", removed_within_seconds = 60", "");
        for now in [
            plain.clone(),
            format!("listing_hidden = true\n{AGREED}"),
            AGREED.replace("}]", "}, { name = 'go', trigger = true }]"),
        ] {
            assert!(!counts(&confirmed, &now, &gone), "{now}");
        }
        for attempt in [
            sent(&plain, "acknowledged"),
            sent(AGREED, "unanswered"),
            AttemptOnRecord { since_settled: Duration::from_secs(4), ..confirmed.clone() },
            AttemptOnRecord { status: Status::Failed, ..confirmed.clone() },
        ] {
            assert!(!counts(&attempt, AGREED, &gone), "{attempt:?}");
        }
        let taken = Listing { hashed_by: Some(NOT_SEEN_AFTER_READ.to_owned()), ..listing("a.csv", Found::Absent) };
        let unseen = listing("a.csv.done", Found::NotVisible { why: String::new() });
        for seen in [
            Receipt::default(),
            Receipt { triggers: vec![unseen], ..Receipt::default() },
            Receipt { look: Some(taken), ..gone.clone() },
            Receipt { unread: Some("cut".to_owned()), ..gone.clone() },
        ] {
            assert!(!counts(&confirmed, AGREED, &seen), "{seen:?}");
        }
    }

    #[test]
    fn the_term_is_stored_only_where_it_is_agreed() {
        let agreed: Contract = toml::from_str(AGREED).unwrap();
        assert_eq!(serde_json::from_value::<Contract>(serde_json::to_value(&agreed).unwrap()).unwrap(), agreed);
        assert_eq!(agreed.acknowledgment_period(), Some(Duration::from_mins(1)));
        let plain: Contract = toml::from_str("auxiliary = [{ name = 'go' }]").unwrap();
        let stored = json!([{ "name": "go", "trigger": false, "before_publish": false }]);
        assert_eq!(serde_json::to_value(&plain.auxiliary).unwrap(), stored);
    }
}
