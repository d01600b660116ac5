//! Says in one short sentence why a job's file was not delivered, or may not have been.
//!
//! The errors of a tenant's database are recorded without a row's values. Other texts can quote one: a plugin's
//! message, from which the host removes only the values that it recognizes; a server's reply after the upload; a
//! partner's reason for a refusal; and text that a person wrote. [`Cause::without_values`] leaves those out.

use serde::Serialize;
use waybill_remote::Refusal;
use waybill_rules::job::evidence::{Answer, Evidence, PublishForm};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, FailureReason, Status};
use waybill_rules::job::verdict::{Conclusion, NotDeliveredProof, WhyUnknown};
use waybill_rules::shown::literal;
use waybill_rules::stored_text::{
    FOLDER_IS_MISSING, NAME_IS_OURS, PLUGIN_ERROR, UPLOAD_FAILED, parse_partner_text, parse_refused_with_status,
    quotes_a_reply,
};
use waybill_store::AttemptEvent;

use super::error_text;
use super::evidence::{STORED_WITH_AN_ERROR, conclusion, conclusion_in_words, evidence, is_stored_with_an_error, text};
use super::family::concludes;
use super::partner_side::{AnswerKind, PartnerAnswer};
use crate::text::words::{shortened, stopped};

/// The most words that are quoted from a person, a partner or a server.
const MOST_WORDS: usize = 20;

/// The advice for a job whose name another of our deliveries has.
pub(super) const GIVE_ANOTHER_NAME: &str = "Another delivery already uses this file name. Add {key} or a serial \
     number to the name template, and create a new job with the same \
     parameters. Then give this one up.";

/// Says why a job that is Failed, Rejected or `OutcomeUnknown` was not (surely) delivered, or what the partner has
/// answered against a delivery. `None` for every other job. `events` are the job's own, oldest first.
pub fn cause(job: &Job, events: &[AttemptEvent]) -> Option<String> {
    Cause::of(job, events).map(|cause| cause.sentence)
}

/// True if the job has failed because another of our own deliveries has its final name.
pub(super) fn has_name_of_another_delivery(job: &Job, events: &[AttemptEvent]) -> bool {
    job.failure_reason == Some(FailureReason::FinalNameOccupied)
        && events.iter().filter_map(|event| text(event, "/cause")).any(|cause| cause.contains(NAME_IS_OURS))
}

/// What an answer says against a delivery, if it does.
pub(crate) fn against(answer: &PartnerAnswer) -> Option<String> {
    answered(answer).map(|cause| cause.sentence)
}

pub(crate) struct Cause {
    pub kind: CauseKind,
    sentence: String,
    /// The sentence without any text that could quote a value of a row. Use it for what leaves the installation, such
    /// as mail and chat.
    pub without_values: String,
}

/// What the deliveries that went wrong for one reason have in common.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CauseKind {
    /// An error that was stored as text, without a code.
    StoredError,
    Answer(AnswerKind),
    /// It has the code of the rejection.
    Rejected(String),
    SettledByPerson,
    Failure(Option<FailureReason>),
    WorkerLost,
    /// It has the status of the reply, if there is one.
    PublishRefused(Option<u32>),
    PublishUnconfirmed,
    UploadFailed(Option<u32>),
    /// It has the code of the conclusion.
    Unknown(Option<&'static str>),
}

impl Cause {
    pub fn of(job: &Job, events: &[AttemptEvent]) -> Option<Self> {
        if let Some(answer) = PartnerAnswer::of(job, events).and_then(|answer| answered(&answer)) {
            return Some(answer);
        }
        match job.status {
            Status::Failed => Some(failed(job, events)),
            Status::Rejected => {
                let said = job.rejection.as_ref().and_then(|rejection| rejection.get("sentence")?.as_str());
                let code = job.rejection.as_ref().and_then(|rejection| rejection.get("code")?.as_str());
                let kind = CauseKind::Rejected(code.unwrap_or_default().to_owned());
                Some(Self::plain(kind, &stopped(&shortened(said.unwrap_or("No reason is recorded"), 2 * MOST_WORDS))))
            }
            Status::OutcomeUnknown => Some(unknown(job, events)),
            Status::Queued
            | Status::Running
            | Status::Delivering
            | Status::Canceled
            | Status::Stopped
            | Status::Completed => None,
        }
    }

    fn plain(kind: CauseKind, sentence: &str) -> Self {
        Self { kind, sentence: sentence.to_owned(), without_values: sentence.to_owned() }
    }

    /// Our own text, followed by a quotation from somebody else.
    fn quoting(kind: CauseKind, own: &str, quoted: Option<&str>) -> Self {
        let quoted = quoted.filter(|text| !text.trim().is_empty());
        let quoted = quoted.map_or_default(|text| format!(": {}", literal(&shortened(text, MOST_WORDS))));
        Self { kind, sentence: stopped(&format!("{own}{quoted}")), without_values: stopped(own) }
    }

    /// A recorded error. `otherwise` takes its place where it could quote a value.
    fn error(recorded: &str, otherwise: &str) -> Self {
        let without_values = error_text::without_values(recorded).unwrap_or_else(|| otherwise.to_owned());
        Self { kind: CauseKind::StoredError, sentence: error_text::in_short(recorded), without_values }
    }
}

fn answered(answer: &PartnerAnswer) -> Option<Cause> {
    let own = match answer.kind {
        AnswerKind::Received | AnswerKind::Accepted | AnswerKind::PartlyAccepted => return None,
        AnswerKind::Refused => "The partner refused this file",
        AnswerKind::Duplicate => "The partner reported this file as a duplicate",
        AnswerKind::OtherContent => "The partner accepted content that differs from what we sent",
    };
    Some(Cause::quoting(CauseKind::Answer(answer.kind), own, answer.reason.as_deref()))
}

fn failed(job: &Job, events: &[AttemptEvent]) -> Cause {
    let last = events.iter().rev().find(|event| concludes(event.kind) || event.kind == EventKind::AttemptsExhausted);
    let plain = |sentence| Cause::plain(CauseKind::Failure(job.failure_reason), sentence);
    let Some(last) = last else { return plain("The cause is no longer stored.") };
    if text(last, "/evidence_ref").is_some() {
        let who = shortened(last.observed_by.as_deref().unwrap_or("A person"), MOST_WORDS);
        return Cause::quoting(
            CauseKind::SettledByPerson,
            &format!("{who} recorded it as not delivered"),
            text(last, "/reason"),
        );
    }
    let recorded = text(last, "/cause").or_else(|| text(last, "/why")).or_else(|| text(last, "/proof/because"));
    match (job.failure_reason, recorded) {
        (Some(FailureReason::AttemptsExhausted), Some(why)) => Cause::error(why, "All its attempts failed."),
        (Some(FailureReason::AttemptsExhausted), None) => {
            Cause::plain(CauseKind::WorkerLost, "The worker stopped responding during the last attempt.")
        }
        (Some(FailureReason::FinalNameOccupied), Some(cause)) if cause.contains(NAME_IS_OURS) => {
            Cause::plain(CauseKind::StoredError, &error_text::in_short(cause))
        }
        (Some(FailureReason::FinalNameOccupied), _) => plain("The partner already has a file with the same name."),
        (Some(FailureReason::OriginalDelivered), _) => plain("An earlier job had already delivered the file."),
        (Some(FailureReason::NotDelivered), _) => not_delivered(last, events),
        (Some(FailureReason::BuildFailed) | None, Some(cause)) => Cause::error(cause, PLUGIN_ERROR),
        (Some(FailureReason::BuildFailed) | None, None) => plain("The file could not be built."),
    }
}

/// The conclusion only proves that nothing was published. What went wrong is in the attempt's evidence.
fn not_delivered(last: &AttemptEvent, events: &[AttemptEvent]) -> Cause {
    let mut documents = events.iter().filter(|event| event.attempt == last.attempt).filter_map(evidence);
    let call = documents
        .clone()
        .find_map(|document| if let Evidence::Receipt(receipt) = document { receipt.call } else { None });
    let told = documents.find_map(|document| match document {
        // Only HTTP has statuses that high. Unless the route names the API's reason, the plugin has it.
        Evidence::Publish { answer: Answer::Refused { code: Some(status @ 100..), text }, .. } => {
            let words = parse_partner_text(&text).map(str::to_owned).or(call.as_deref().map(error_text::in_full));
            Some(Cause::quoting(
                CauseKind::PublishRefused(Some(status)),
                &format!("The API refused the file with status {status}"),
                Some(&words.unwrap_or(text)),
            ))
        }
        Evidence::Publish { answer: Answer::Refused { code, text }, form: PublishForm::CreateWhole } => {
            Some(Cause::quoting(
                CauseKind::PublishRefused(code),
                &format!("The storage service refused the file{}", because_of(code)),
                Some(&text),
            ))
        }
        Evidence::Publish { answer: Answer::Unanswered { why }, .. } if quotes_a_reply(&why) => {
            Some(Cause::quoting(CauseKind::PublishUnconfirmed, "The server did not confirm the file", Some(&why)))
        }
        Evidence::Publish { answer: Answer::Refused { code, text }, .. } => {
            let own = format!("The server refused to give the file its final name{}", because_of(code));
            Some(Cause::quoting(CauseKind::PublishRefused(code), &own, Some(&text)))
        }
        Evidence::Publish { answer: Answer::Unanswered { .. }, .. } => Some(Cause::plain(
            CauseKind::PublishUnconfirmed,
            "The server did not reply to the request that completes the delivery.",
        )),
        Evidence::Receipt(receipt) => match (receipt.held_back, receipt.call) {
            (Some(why), _) => Some(Cause::error(&why, "The host did not start the upload.")),
            (None, Some(call)) => Some(failed_upload(&call)),
            (None, None) => None,
        },
        Evidence::Publish { answer: Answer::Acknowledged, .. }
        | Evidence::Baseline { .. }
        | Evidence::Observation(_)
        | Evidence::RemovalIntended { .. }
        | Evidence::RemovalAnswered { .. } => None,
    });
    told.unwrap_or_else(|| {
        if conclusion(last) == Some(NotDeliveredProof::NoFence.as_str()) {
            Cause::plain(CauseKind::WorkerLost, "The worker stopped responding before it could complete the delivery.")
        } else {
            Cause::plain(
                CauseKind::Failure(Some(FailureReason::NotDelivered)),
                "The last step of the delivery was never completed.",
            )
        }
    })
}

/// Why the attempt that ended with the event `last` did not get as far as publishing, if its upload failed.
pub(super) fn of_failed_upload(last: &AttemptEvent, events: &[AttemptEvent]) -> Option<String> {
    let is_unsent = conclusion(last) == Some(NotDeliveredProof::NeverSent.as_str());
    let mut documents = events.iter().filter(|event| is_unsent && event.attempt == last.attempt).filter_map(evidence);
    documents.find_map(|document| match document {
        Evidence::Receipt(receipt) => Some(failed_upload(&receipt.call?).sentence),
        _ => None,
    })
}

/// `call` is the plugin's text, which may quote a row. The kind of a server's refusal cannot, so mail names it too.
fn failed_upload(call: &str) -> Cause {
    let (failed, text) = (UPLOAD_FAILED.trim_end_matches('.'), error_text::in_full(call));
    let (status, words) = parse_refused_with_status(&text).unzip();
    // A longer text is about a file that was already created, so its folder exists.
    let is_not_created = Refusal::of_code(status) == Some(Refusal::Absent) && text.starts_with("the server refused");
    let because = if is_not_created || text.contains(FOLDER_IS_MISSING) {
        ", because the folder does not exist on the server"
    } else {
        because_of(status)
    };
    let words = words.filter(|_| !because.is_empty()).unwrap_or(&text);
    Cause::quoting(
        CauseKind::UploadFailed(status),
        &format!("{failed}{because}"),
        Some(words.trim_start_matches("not sent: ")),
    )
}

/// Continues a sentence with what the status of a server's refusal means. It is empty if that names no single cause.
fn because_of(status: Option<u32>) -> &'static str {
    match Refusal::of_code(status) {
        Some(Refusal::Denied) => ", because the account lacks permission",
        Some(Refusal::Unsupported) => ", because the request is not supported",
        Some(Refusal::DiskFull) => ", because the partner's disk is full",
        Some(Refusal::QuotaExceeded) => ", because the account's quota is used up",
        Some(Refusal::Absent | Refusal::Exists | Refusal::Other) | None => "",
    }
}

/// The reason of the newest conclusion, since a later check may have found another one than the attempt did.
fn unknown(job: &Job, events: &[AttemptEvent]) -> Cause {
    let mut codes = events.iter().rev().filter(|event| Some(event.attempt) == job.attempt).filter_map(conclusion);
    let why = codes.find_map(|code| WhyUnknown::ALL.iter().copied().find(|why| why.as_str() == code));
    let reason = why
        .map_or("The delivery was interrupted, and there is no evidence yet of whether it arrived.", |why| {
            conclusion_in_words(Conclusion::Unknown(why))
        });
    let mut documents = events.iter().filter(|event| Some(event.attempt) == job.attempt).filter_map(evidence);
    let is_stored = is_stored_with_an_error(events);
    let reply = documents.find_map(|document| match document {
        Evidence::Publish { answer: Answer::Unanswered { why }, .. } => Some(why).filter(|why| quotes_a_reply(why)),
        Evidence::Publish { answer: Answer::Refused { text, .. }, .. } if is_stored => Some(text),
        _ => None,
    });
    let own = if is_stored { STORED_WITH_AN_ERROR } else { "The server's reply does not show whether it has the file" };
    let kind = CauseKind::Unknown(why.map(WhyUnknown::as_str));
    Cause::quoting(kind, if reply.is_some() { own } else { reason }, reply.as_deref())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use waybill_rules::stored_text::refused_with_status;

    use super::*;
    use crate::explain::partner_side::tests::event;
    use crate::explain::status_text::tests::job;

    fn cause_without_values(job: &Job, events: &[AttemptEvent]) -> Option<String> {
        Cause::of(job, events).map(|cause| cause.without_values)
    }

    #[test]
    fn a_failed_upload_names_the_kind_of_refusal_in_mail_and_in_the_status() {
        let job = job(Status::Failed, Some(FailureReason::NotDelivered), true, false);
        let unfinished = "the file was created but not finished: the partner's server refused with status";
        for (text, mailed) in [
            (refused_with_status(2, "Ann"), "The upload failed, because the folder does not exist on the server."),
            (
                format!("not sent: the folder \"in\" {FOLDER_IS_MISSING}, Ann"),
                "The upload failed, because the folder does not exist on the server.",
            ),
            (refused_with_status(3, "Ann"), "The upload failed, because the account lacks permission."),
            (format!("{unfinished} 14: Ann"), "The upload failed, because the partner's disk is full."),
            (format!("{unfinished} 2: Ann"), UPLOAD_FAILED),
            (refused_with_status(4, "Ann"), UPLOAD_FAILED),
        ] {
            let call = format!("the plugin failed (refused): {text:?}");
            let events = [
                event(1, EventKind::DeliveryEvidence, json!({ "evidence": "receipt", "call": call })),
                event(
                    2,
                    EventKind::Finished,
                    json!({ "proof": { "code": "never_sent", "because": "It never asked." } }),
                ),
            ];
            assert_eq!(cause_without_values(&job, &events).as_deref(), Some(mailed));
            let said = crate::explain::status_text::because(&events).unwrap();
            assert!(said.starts_with(mailed.trim_end_matches('.')) && said.ends_with("Ann."), "{said}");
        }
    }

    #[test]
    fn the_words_of_plugins_servers_partners_and_people_are_quoted_but_not_mailed() {
        let evidence = |document| event(1, EventKind::DeliveryEvidence, document);
        let plugin = "the plugin failed (other): \"not Ann\"";
        let ended = || event(2, EventKind::Finished, json!({}));
        let answer = json!({ "name": "a.ack", "says": "refused", "reason": "not Ann" });
        let publish = json!({ "evidence": "publish", "form": "link", "answer": "refused", "text": "not Ann" });
        for (reason, events) in [
            (FailureReason::BuildFailed, vec![event(1, EventKind::Failed, json!({ "cause": plugin }))]),
            (FailureReason::AttemptsExhausted, vec![event(1, EventKind::AttemptsExhausted, json!({ "why": plugin }))]),
            (FailureReason::NotDelivered, vec![evidence(json!({ "evidence": "receipt", "call": plugin })), ended()]),
            (FailureReason::NotDelivered, vec![evidence(publish), ended()]),
            (
                FailureReason::NotDelivered,
                vec![evidence(json!({ "evidence": "receipt", "acknowledgments": [answer] }))],
            ),
            (
                FailureReason::NotDelivered,
                vec![event(1, EventKind::Corrected, json!({ "reason": "not Ann", "evidence_ref": "mail" }))],
            ),
        ] {
            let job = job(Status::Failed, Some(reason), true, true);
            assert!(cause(&job, &events).is_some_and(|said| said.ends_with("ot Ann.")), "{events:?}");
            assert!(cause_without_values(&job, &events).is_some_and(|said| !said.contains("Ann")), "{events:?}");
        }
        assert_eq!(cause(&job(Status::Completed, None, true, true), &[]), None);
    }
}
