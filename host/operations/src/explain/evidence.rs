//! Renders `DeliveryEvidence` events as sentences: the baseline, the reply to the publish, receipts and later checks.
//!
//! A new kind of evidence needs one more arm in [`of_evidence`]. A document that this version cannot read is shown as
//! it is, up to a limit.

use waybill_rules::api;
use waybill_rules::job::answers::ReportedAnswer;
use waybill_rules::job::contract::Contract;
use waybill_rules::job::evidence::{Answer, Evidence, PublishForm, Receipt};
use waybill_rules::job::evidence_codes;
use waybill_rules::job::facts::{Found, Listing};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::EventKind;
use waybill_rules::job::verdict::{Conclusion, WhyUnknown};
use waybill_rules::shown::literal;
use waybill_rules::stored_text::quotes_a_reply;
use waybill_store::AttemptEvent;

use super::error_text;
use crate::text::words::{bounded, joined, quoted, short};

/// The most characters that are quoted from a server or a plugin.
const WORDS: usize = 200;
/// The most characters that are shown of a document that cannot be read.
const RAW: usize = 400;

/// Describes a document of evidence, also one that another version wrote.
pub(super) fn of_document(document: Option<&serde_json::Value>, observer: &str) -> String {
    let Some(document) = document else { return format!("{observer} recorded evidence without content.") };
    if let Some(fields) = document.pointer("/api/fields").and_then(|fields| serde_json::from_value(fields.clone()).ok())
    {
        return format!(
            "The API's reply to the commit request contains the {}.",
            bounded(&api::fields_in_words(&fields), WORDS)
        );
    }
    match evidence_codes::from_stored(document.clone()) {
        Ok(evidence) => of_evidence(&evidence, observer),
        Err(_) => format!(
            "{observer} recorded evidence of a kind that this version does not know: {}",
            bounded(&document.to_string(), RAW)
        ),
    }
}

/// True if asking the API again cannot settle the outcome. It may have no status route, or no id for it. Or the route has
/// said all that it can: that the import has failed, that the bytes of a failed commit are stored, or that an upload without
/// a commit is complete.
pub(super) fn has_nothing_to_check(events: &[AttemptEvent]) -> bool {
    let latest = events.iter().rev().filter_map(evidence).find_map(|found| found.look()?.look.clone());
    let Some(look) = latest else { return false };
    is_taken_without_publish(events)
        || api::ApiRefusal::seen_in(&look.found).is_some()
        || is_stored_with_an_error(events)
        || cannot_ask(&look.found)
}

pub(super) const STORED_WITH_AN_ERROR: &str =
    "The server has stored all bytes, but answered with an error, so it may not have imported them";

/// True if the commit has got an error, and the status route has shown only that all bytes are stored.
pub(super) fn is_stored_with_an_error(events: &[AttemptEvent]) -> bool {
    let documents: Vec<_> = events.iter().filter_map(evidence).collect();
    api::commit_got_an_error(&documents)
        && documents.iter().filter_map(|found| found.look()?.look.as_ref()).any(api::shows_only_a_size)
}

/// True if the worker or a later check has found that the partner may have taken a file that was never published.
pub(super) fn is_taken_without_publish(events: &[AttemptEvent]) -> bool {
    events.iter().any(|event| conclusion(event) == Some(WhyUnknown::TemporaryTaken.as_str()))
}

fn cannot_ask(found: &Found) -> bool {
    matches!(found, Found::NotVisible { why }
        if why == evidence_codes::NO_STATUS_ROUTE.text || why == evidence_codes::NO_ID_YET.text)
}

fn of_evidence(evidence: &Evidence, observer: &str) -> String {
    match evidence {
        Evidence::Baseline { look, temporary, acknowledgments, reported: _, contract } => {
            let temporary = temporary.as_deref().map_or_default(|name| format!(" Its temporary name is {name}."));
            let old = acknowledgments.as_deref().unwrap_or_default();
            let old = if old.is_empty() {
                String::new()
            } else {
                format!(
                    " These answers existed before the upload and are ignored: {}.",
                    bounded(&old.join(", "), WORDS)
                )
            };
            let conceded = contract.iter().flat_map(|contract| contract.concessions());
            conceded.fold(format!("Before sending, {}.{temporary}{old}", seen(look)), |text, one| {
                format!("{text} The contract sets `{}`, {one}.", one.term)
            })
        }
        Evidence::Publish { answer: Answer::Acknowledged, form: PublishForm::CreateWhole } => {
            "The server confirmed that it has the file.".to_owned()
        }
        Evidence::Publish { answer, form: PublishForm::CreateWhole } => {
            format!("The request that completes the upload was {}.", answered(answer))
        }
        Evidence::Publish { answer: Answer::Acknowledged, .. } => {
            "The server confirmed that the file now has its final name.".to_owned()
        }
        Evidence::Publish { answer, .. } => {
            format!("The request to give the file its final name was {}.", answered(answer))
        }
        Evidence::Receipt(Receipt { held_back: Some(why), .. }) => {
            format!("The host sent nothing: {}.", bounded(why, WORDS))
        }
        Evidence::Receipt(receipt) => format!("After sending, {}", receipt_in_words(receipt)),
        Evidence::Observation(Receipt { old_answer: Some(old), .. }) => {
            format!("The older answer {} counts only if the partner rewrites it.", old.at)
        }
        Evidence::Observation(receipt) if receipt.look.is_none() => {
            format!("After the file was published, {}", receipt_in_words(receipt))
        }
        Evidence::Observation(receipt) => format!("{observer} checked again: {}", receipt_in_words(receipt)),
        Evidence::RemovalIntended { temporary } => {
            format!(
                "{observer} is about to remove the temporary file {temporary}, so that it can no longer be published."
            )
        }
        Evidence::RemovalAnswered { temporary, answer } => {
            format!("The removal of the temporary file {temporary} was {}.", answered(answer))
        }
    }
}

fn receipt_in_words(receipt: &Receipt) -> String {
    let mut said = Vec::new();
    if let Some(look) = &receipt.look {
        said.push(seen(look));
    }
    if let Some(temporary) = &receipt.temporary {
        said.push(seen(temporary));
    }
    if let Some(bytes) = receipt.bytes_read_back {
        said.push(format!("the server reported {bytes} bytes after the upload"));
    }
    for put in &receipt.auxiliary {
        let kind = if put.trigger { "trigger" } else { "auxiliary" };
        said.push(format!("the upload of the {kind} file {} was {}", literal(&put.name), answered(&put.answer)));
    }
    for acknowledged in receipt.acknowledgments.iter().filter(|one| one.read_by_plugin().is_none()) {
        let reason = acknowledged.reason.as_ref().map(|reason| format!(" ({})", quoted(reason, WORDS)));
        said.push(format!(
            "the partner's answer {} says {}{}",
            quoted(&acknowledged.name, WORDS),
            bounded(&acknowledged.says, WORDS),
            reason.unwrap_or_default()
        ));
    }
    if let Some(reported) = ReportedAnswer::of(receipt) {
        let remarks: Vec<String> = reported.remarks().iter().map(|remark| bounded(remark, WORDS)).collect();
        let remarks = if remarks.is_empty() { String::new() } else { format!(" ({})", remarks.join("; ")) };
        let (name, says) = (quoted(&reported.name, WORDS), bounded(&reported.says, WORDS));
        said.push(format!("the plugin reports that the answer {name} says {says}{remarks}"));
    }
    said.extend(receipt.triggers.iter().map(seen));
    said.extend(receipt.not_understood.iter().map(|why| format!("ALERT: the answer {}", bounded(why, WORDS))));
    if let Some(unread) = &receipt.unread {
        said.push(format!("the partner's answers could not be read ({})", bounded(unread, WORDS)));
    }
    match receipt.temporary_removed {
        Some(true) => said.push("our temporary file was removed, and the server confirmed it".to_owned()),
        Some(false) => said.push("our temporary file was already gone, or its removal was not confirmed".to_owned()),
        None => {}
    }
    if let Some(call) = &receipt.call {
        said.push(format!("the plugin's call ended early ({})", bounded(&error_text::in_full(call), WORDS)));
    }
    // Each of these was also logged as a warning.
    said.extend(receipt.differences.iter().map(|difference| format!("ALERT: {}", bounded(difference, WORDS))));
    let known = Conclusion::all().find(|known| Some(known.code()) == receipt.conclusion.as_deref());
    if let Some(conclusion) = receipt.conclusion.as_ref().filter(|_| known.is_none()) {
        said.push(format!("conclusion: {}", bounded(conclusion, WORDS)));
    }
    let seen = if said.is_empty() { "nothing was checked.".to_owned() } else { joined(&said) };
    known.map(conclusion_in_words).iter().fold(seen, |text, conclusion| text + " " + conclusion)
}

/// A conclusion's reason, in plainer words than its own where those need the protocol.
pub(super) fn conclusion_in_words(conclusion: Conclusion) -> &'static str {
    let plainer = [
        (WhyUnknown::NotPromisedWhole, "The size is right, but we could not verify the content."),
        (WhyUnknown::Interrupted, "The delivery was interrupted during its last step."),
        (WhyUnknown::Fenced, "The worker stopped responding at the last step of the delivery."),
        (WhyUnknown::AcknowledgedButAbsent, "The server confirmed the file, but it is not there now."),
        (
            WhyUnknown::UnansweredAndAbsent,
            "The server did not confirm the file, and does not show it now. It may have been processed and removed.",
        ),
    ];
    let found = plainer.into_iter().find(|(why, _)| Conclusion::Unknown(*why) == conclusion);
    found.map_or(conclusion.sentence(), |(_, words)| words)
}

fn seen(look: &Listing) -> String {
    let at = literal(&look.at);
    match &look.found {
        Found::Absent | Found::NotVisible { .. } if look.not_seen_after_read() => {
            format!("the file at {at} was read back, and was gone right after that")
        }
        Found::Absent => format!("the host found no file at {at}"),
        Found::Present(entry) if entry.kind == api::DELIVERY => {
            format!("the API's status endpoint reports that the partner has {}", quoted(&entry.name, WORDS))
        }
        Found::Present(entry) if entry.kind == api::COMPLETE_UPLOAD => {
            format!("the API's status endpoint reports that all bytes of {} are stored", quoted(&entry.name, WORDS))
        }
        Found::NotVisible { why } if cannot_ask(&look.found) => format!("nothing was checked, because {why}"),
        Found::NotVisible { why } if api::ApiRefusal::seen_in(&look.found).is_some() => bounded(why, WORDS),
        Found::Present(entry) => {
            let bytes = entry.bytes.map_or_else(|| "of unknown size".to_owned(), |bytes| format!("of {bytes} bytes"));
            let digest = look.sha256.map_or_default(|digest| format!(", SHA-256 {}", short(&digest.to_string())));
            format!("the host found a file {bytes} at {at}{digest}")
        }
        Found::NotVisible { why } => format!("the server does not let us see {at} ({})", bounded(why, WORDS)),
        Found::Unknown { why } => format!("the host could not check {at} ({})", bounded(why, WORDS)),
    }
}

/// Describes the server's reply to a request, in words that follow "was".
pub(super) fn answered(answer: &Answer) -> String {
    match answer {
        Answer::Acknowledged => "acknowledged by the server".to_owned(),
        Answer::Refused { code: Some(code), text } => {
            format!("refused by the server with status {code} ({})", bounded(text, WORDS))
        }
        Answer::Refused { code: None, text } => format!("refused ({})", bounded(text, WORDS)),
        Answer::Unanswered { why } if quotes_a_reply(why) => format!("not confirmed ({})", bounded(why, WORDS)),
        Answer::Unanswered { why } => format!("not answered ({})", bounded(why, WORDS)),
    }
}

const fn form_name(form: PublishForm) -> &'static str {
    match form {
        PublishForm::Link => "a hard link to the final name",
        PublishForm::Rename => "a rename that refuses an existing name",
        PublishForm::LocalRename => "a rename that refuses an existing name, in one step",
        PublishForm::LookThenRename => "a check that the final name is free, then a rename that could overwrite a file",
        PublishForm::LookThenCreate => "a check that the final name is free, then an upload to that name",
        PublishForm::ExclusiveCreate => "an exclusive create of the final name",
        PublishForm::CreateWhole => "one request that completes the upload",
        PublishForm::PosixRename | PublishForm::RenameOver => "an agreed overwrite",
    }
}

/// A publish method by its stored name.
pub(super) fn form_in_words(stored: &str) -> &'static str {
    serde_json::from_value::<PublishForm>(stored.into())
        .map_or("by a method that this version does not know", form_name)
}

/// The contract of the job's current attempt, if its baseline recorded one.
pub(super) fn contract(job: &Job, events: &[AttemptEvent]) -> Option<Contract> {
    events.iter().filter(|event| Some(event.attempt) == job.attempt).find_map(|event| match evidence(event)? {
        Evidence::Baseline { contract, .. } => contract.map(|contract| *contract),
        Evidence::Publish { .. }
        | Evidence::Receipt(_)
        | Evidence::Observation(_)
        | Evidence::RemovalIntended { .. }
        | Evidence::RemovalAnswered { .. } => None,
    })
}

/// The document of an event, where this version can read it.
pub(super) fn evidence(event: &AttemptEvent) -> Option<Evidence> {
    match event.kind {
        EventKind::DeliveryEvidence => evidence_codes::from_stored(event.detail.clone()?).ok(),
        EventKind::Claimed
        | EventKind::DeliveryAuthorized
        | EventKind::PublishIntended
        | EventKind::Stopped
        | EventKind::Failed
        | EventKind::Finished
        | EventKind::ReleasedByWorker
        | EventKind::RequeuedByRecovery
        | EventKind::StoppedByRecovery
        | EventKind::AttemptsExhausted
        | EventKind::ResolvedByRecovery
        | EventKind::Reconciled
        | EventKind::Corrected => None,
    }
}

/// The code of the conclusion in an event of a worker, of recovery, or of a later check.
pub(super) fn conclusion(event: &AttemptEvent) -> Option<&str> {
    text(event, "/proof/code").or_else(|| text(event, "/proof/conclusion")).or_else(|| text(event, "/conclusion"))
}

/// The text at this place in an event's detail.
pub(super) fn text<'a>(event: &'a AttemptEvent, pointer: &str) -> Option<&'a str> {
    event.detail.as_ref()?.pointer(pointer)?.as_str()
}

/// True if the latest check may have left a temporary file that the contract lets a host remove.
pub(crate) fn needs_cleanup(job: &Job, events: &[AttemptEvent]) -> bool {
    let latest =
        events.iter().rev().find_map(|event| evidence(event)?.look().filter(|look| look.temporary.is_some()).cloned());
    contract(job, events).is_some_and(|contract| contract.may_remove_temporaries)
        && latest.is_none_or(|look| look.may_show_a_leftover())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn evidence_of_a_newer_kind_is_shown_raw_and_truncated() {
        let newer = json!({ "evidence": "moon_phase", "phase": "full", "more": "x".repeat(5_000) });
        let said = of_document(Some(&newer), "run-7");
        assert!(said.contains("run-7 recorded evidence of a kind") && said.contains("moon_phase"), "{said}");
        assert!(said.chars().count() < 600, "{}", said.len());
        for odd in [json!(null), json!([1, 2]), json!({ "evidence": "publish" }), json!({ "evidence": 7 })] {
            assert!(of_document(Some(&odd), "run-7").contains("does not know"), "{odd}");
        }
        assert!(of_document(None, "run-7").contains("without content"));
    }

    #[test]
    fn a_receipt_says_all_that_it_holds() {
        let receipt = json!({
            "evidence": "observation",
            "look": { "at": "out/a.csv", "found": "present", "name": "a.csv", "kind": "file", "bytes": 9, "modified": null },
            "temporary": { "at": "tmp/a", "found": "absent" },
            "bytes_read_back": 9,
            "auxiliary": [{ "name": "a.done", "trigger": true, "answer": "unanswered", "why": "cut" }],
            "acknowledgments": [{ "name": "b.ack", "says": "refused", "reason": "no header" }, { "name": "a.ack", "says": "accepted" }],
            "unread": "cut",
            "temporary_removed": true,
            "call": "timed out",
            "differences": ["the plugin reported 8 bytes\u{7}"],
            "conclusion": "checksum",
        });
        let said = of_document(Some(&receipt), "run-7");
        for part in [
            "run-7 checked again",
            "a file of 9 bytes at out/a.csv",
            "no file at tmp/a",
            "the server reported 9 bytes after the upload",
            "the upload of the trigger file a.done was not answered (cut)",
            "answer b.ack says refused (no header)",
            "answer a.ack says accepted",
            "the partner's answers could not be read (cut)",
            "our temporary file was removed",
            "ended early (timed out)",
            "ALERT: the plugin reported 8 bytes. The file under the final name has the expected checksum",
        ] {
            assert!(said.contains(part), "{part:?} is not in: {said}");
        }
    }
}
