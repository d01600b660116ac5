//! The part of a server check that tests the folder of a partner's answers, and the keys that decrypt and verify them.

use time::OffsetDateTime;
use waybill_bundle::AnswerTerms;
use waybill_plugin::{AnswerKeys, Destination};
use waybill_remote::{Finding, FindingStatus, Listing, REDIRECT, Session, list_answers};
use waybill_rules::answers::AnswerPattern;

use crate::doctor::rows::MOVE_THE_FAILURES;
use crate::text::words::counted;

/// The most answers that are counted.
const MOST_COUNTED: usize = 1000;

/// Lists each reader's folder. No answer is read, because a server may allow only one download. For an API, it notes
/// what puts its replies in doubt.
pub(super) async fn folders(session: &Session, destination: &Destination) -> Vec<Finding> {
    let mut findings = Vec::new();
    for rules in destination.answer_rules().iter().filter(|_| !session.capabilities().is_api) {
        findings.push(folder(session, &rules.name).await);
    }
    let note =
        |about: &str, sentence| Finding { about: about.to_owned(), stands: FindingStatus::Noted, sentence, next: None };
    for rules in destination.answer_rules().iter().filter(|rules| !rules.finished_values.is_empty()) {
        let values = rules.finished_values.join(", ");
        findings.push(note(
            "answers",
            format!("several states mean that an import has finished: {values}. {MOVE_THE_FAILURES}"),
        ));
    }
    if let Some(target) = session.server().extensions.get(REDIRECT).filter(|_| session.capabilities().is_api) {
        let sentence = format!(
            "the server redirects its address to {target}, and redirects are never followed; if the API has moved, \
             correct `url` in destinations.toml"
        );
        findings.push(note("url", sentence));
    }
    without_repeats(findings)
}

/// Readers may share their files and their keys.
fn without_repeats(mut findings: Vec<Finding>) -> Vec<Finding> {
    let mut said = std::collections::HashSet::new();
    findings.retain(|finding| said.insert(finding.sentence.clone()));
    findings
}

async fn folder(session: &Session, pattern: &AnswerPattern) -> Finding {
    let folder = pattern.folder();
    let listed = list_answers(session, pattern, None, MOST_COUNTED, |_| true).await.and_then(Listing::complete);
    let (stands, sentence) = match listed {
        Ok(files) => {
            let more = if files.len() < MOST_COUNTED { "" } else { "at least " };
            let count = counted(files.len() as u64, "file");
            (
                FindingStatus::Agrees,
                format!("the folder can be listed, and has {more}{count} matching {}", pattern.as_str()),
            )
        }
        Err(error) if error.is_refusal() => (
            FindingStatus::Contradicts,
            format!(
                "the answers' folder {folder:?} cannot be listed ({error}); have the partner create it and let us list it, or correct `name` under [answers] in partner.toml"
            ),
        ),
        Err(error) => (FindingStatus::NotShown, format!("the listing was interrupted ({error}); check again")),
    };
    Finding { about: "answers".to_owned(), stands, sentence, next: None }
}

/// One finding each for the decryption key and for `signed_by`, where they are set. This blocks while it reads the keys.
pub(super) fn keys(destination: &Destination, readers: &[AnswerTerms]) -> Vec<Finding> {
    without_repeats(readers.iter().flat_map(|terms| keys_of_reader(destination, terms)).collect())
}

fn keys_of_reader(destination: &Destination, terms: &AnswerTerms) -> Vec<Finding> {
    let AnswerKeys { decryption, senders } = AnswerKeys::check(destination, terms);
    let until = |end: OffsetDateTime| format!(", until {}", end.date());
    let mut findings = Vec::new();
    for (about, rule, keys) in [
        ("decryption key", "the partner can encrypt answers to", decryption),
        ("signed_by", "answers must be signed by", senders),
    ] {
        let (stands, sentence) = match keys {
            None => continue,
            Some(Ok(keys)) => {
                let until = keys.expires.map_or_default(until);
                (FindingStatus::Agrees, format!("{rule} {}{until}", keys.fingerprints.join(" or ")))
            }
            Some(Err(error)) => (FindingStatus::Contradicts, error.why),
        };
        findings.push(Finding { about: about.to_owned(), stands, sentence, next: None });
    }
    findings
}
