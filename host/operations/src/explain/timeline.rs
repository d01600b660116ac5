//! The timeline of a job, with a line each for its creation, its attempts' events, its edits and requests to cancel it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::EventKind;
use waybill_rules::shown::literal;
use waybill_store::{AttemptEvent, RecordedCancellation, RecordedEdit, Timestamp};

use super::error_text;
use super::evidence::{form_in_words, of_document};
use super::status_text::{cancellation, grounds, why_exhausted};
use crate::text::words::{bounded, quoted, short, stopped};

/// Most characters of one text of a person, a plugin or a server.
pub(super) const WORDS: usize = 400;

/// One thing that happened.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Line {
    /// Unique within a job, and the same at every reading.
    pub key: String,
    pub at: Timestamp,
    /// `Created`, `Edited`, `CancellationRequested`, or the event's kind. A short timeline also has `Decided` and `Answered`.
    pub kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<String>,
    pub text: String,
}

/// Everything that happened to a job, in order.
pub(super) fn lines(
    job: &Job,
    events: &[AttemptEvent],
    cancellations: &[RecordedCancellation],
    edits: &[RecordedEdit],
) -> Vec<Line> {
    let mut lines: Vec<(OffsetDateTime, Line)> = vec![(
        job.created_at,
        Line {
            key: "created".to_owned(),
            at: Timestamp(job.created_at),
            kind: "Created".to_owned(),
            attempt: None,
            text: created(job),
        },
    )];
    lines.extend(events.iter().map(|event| {
        let line = Line {
            key: format!("event {}", event.id),
            at: Timestamp(event.recorded_at),
            kind: event.kind.to_string(),
            attempt: Some(event.attempt.to_string()),
            text: of_event(event),
        };
        (event.recorded_at, line)
    }));
    lines.extend(cancellations.iter().map(|request| {
        let line = Line {
            key: format!("cancellation {}", request.id),
            at: Timestamp(request.recorded_at),
            kind: "CancellationRequested".to_owned(),
            attempt: request.found_attempt.map(|attempt| attempt.to_string()),
            text: of_cancellation(request),
        };
        (request.recorded_at, line)
    }));
    lines.extend(edits.iter().map(|edit| {
        let line = Line {
            key: format!("edit {}", edit.id),
            at: Timestamp(edit.recorded_at),
            kind: "Edited".to_owned(),
            attempt: None,
            text: of_edit(edit),
        };
        (edit.recorded_at, line)
    }));
    // All times come from one database. The sort is stable, so what was recorded together keeps its order.
    lines.sort_by_key(|(recorded, _)| *recorded);
    lines.into_iter().map(|(_, line)| line).collect()
}

fn created(job: &Job) -> String {
    let by = &job.created_by;
    let Some(original) = job.replaces else {
        return format!("{by} created the job with the delivery key {}.", literal(&job.delivery_key));
    };
    let reason = stopped(&quoted(job.replacement_reason.as_deref().unwrap_or_default(), WORDS));
    let overwrite = job.overwrite_agreement_ref.as_deref().map_or_else(
        || " It overwrites nothing.".to_owned(),
        |agreement| format!(" It may overwrite a file, as agreed in {}", stopped(&quoted(agreement, WORDS))),
    );
    format!(
        "{by} created this retry of job {original}, with the same delivery key {}. Reason: {reason}{overwrite}",
        literal(&job.delivery_key)
    )
}

fn of_cancellation(request: &RecordedCancellation) -> String {
    let why = request.reason.as_deref().map_or_default(|reason| format!(" ({})", quoted(reason, WORDS)));
    format!(
        "{} requested a cancellation{why}. {}",
        request.requested_by,
        cancellation(request.outcome, request.found_status)
    )
}

fn of_edit(edit: &RecordedEdit) -> String {
    let version = edit.detail.get("version").and_then(serde_json::Value::as_i64);
    let version = version.map_or_default(|version| format!("; version {version} applies now"));
    format!("{} edited the job{version}.", edit.edited_by)
}

fn of_event(event: &AttemptEvent) -> String {
    let detail = event.detail.as_ref();
    let text = |pointer: &str| {
        let text = detail.and_then(|detail| detail.pointer(pointer)).and_then(|value| value.as_str());
        bounded(text.unwrap_or_default(), WORDS)
    };
    let grounds = stopped(&bounded(detail.and_then(grounds).unwrap_or_default(), WORDS));
    let worker = event.worker.as_deref().unwrap_or("a worker");
    let observer = event.observed_by.as_deref().unwrap_or("somebody");
    match event.kind {
        EventKind::Claimed => {
            let version = event.version.map_or_default(|version| format!(" (version {version})"));
            match waybill_bundle::signatures::readable_part(&text("/built_by")) {
                "" => format!("Worker {worker} claimed the job{version} and started to build the file."),
                built_by => format!("Worker {worker} claimed the job{version}. Its file is built by {built_by}."),
            }
        }
        EventKind::DeliveryAuthorized => {
            let bytes = detail.and_then(|detail| detail.pointer("/expected/bytes")).and_then(serde_json::Value::as_u64);
            let bytes = bytes.map_or_else(|| "an unknown number of".to_owned(), |bytes| bytes.to_string());
            let rows = detail
                .and_then(|detail| detail.get("rows")?.as_u64())
                .map_or_default(|rows| format!(", {}", crate::text::words::counted(rows, "row")));
            format!(
                "Delivery was authorized: {}, {bytes} bytes, SHA-256 {}{rows}. From here on, it is too late to cancel.",
                literal(&text("/expected/name")),
                short(&text("/expected/sha256"))
            )
        }
        EventKind::PublishIntended => {
            format!("The worker recorded that it is about to publish the file ({}).", form_in_words(&text("/form")))
        }
        EventKind::Stopped => {
            let during = text("/during");
            let during = if during.is_empty() { String::new() } else { format!(" while {during}") };
            format!("The job was stopped as requested{during}. Nothing was sent.")
        }
        EventKind::Failed => {
            let cause = error_text::in_full(super::evidence::text(event, "/cause").unwrap_or_default());
            format!(
                "The job failed before anything was sent ({}): {}",
                text("/reason"),
                stopped(&bounded(&cause, WORDS))
            )
        }
        EventKind::Finished => {
            let reason = text("/reason");
            let outcome = if reason.is_empty() { text("/outcome") } else { format!("{}/{reason}", text("/outcome")) };
            ended(format!("The job was recorded as {outcome}."), &grounds)
        }
        EventKind::ReleasedByWorker => {
            let seconds = detail.and_then(|detail| detail.get("backoff_seconds")).and_then(serde_json::Value::as_u64);
            let later = seconds
                .filter(|seconds| *seconds > 0)
                .map_or_default(|seconds| format!(" It is tried again after {seconds} s."));
            format!("The worker returned the job to the queue, with nothing sent: {}{later}", stopped(&text("/why")))
        }
        EventKind::RequeuedByRecovery => {
            "The worker's lease expired before delivery was authorized. Recovery returned the job to the queue."
                .to_owned()
        }
        EventKind::StoppedByRecovery => {
            "The worker's lease expired after a stop request. Recovery recorded the job as stopped. Nothing was sent."
                .to_owned()
        }
        EventKind::AttemptsExhausted => {
            format!("All attempts were used up, so the job was given up. Nothing was sent. {}", why_exhausted(event))
        }
        EventKind::ResolvedByRecovery if detail.is_some_and(|detail| detail.get("from_journal").is_some()) => {
            "After a database restore, the job was recovered from a host's journal, which did not contain its \
             outcome."
                .to_owned()
        }
        EventKind::ResolvedByRecovery => ended(
            format!("The worker's lease expired during the delivery. Recovery recorded {}.", text("/outcome")),
            &grounds,
        ),
        EventKind::Reconciled => settled(observer, "settled the outcome", &grounds, &text),
        EventKind::Corrected => settled(observer, "corrected the outcome", &grounds, &text),
        EventKind::DeliveryEvidence => of_document(detail, observer),
    }
}

fn ended(said: String, because: &str) -> String {
    if because.is_empty() { said } else { format!("{said} {because}") }
}

/// Describes how an outcome was settled or corrected: by evidence, or in a person's words.
fn settled(observer: &str, act: &str, grounds: &str, text: &impl Fn(&str) -> String) -> String {
    let (from, to, outcome) = (text("/from"), text("/to"), text("/outcome"));
    let what = if to.is_empty() { outcome } else { format!("from {from} to {to}") };
    let (reason, evidence) = (literal(&text("/reason")), literal(&text("/evidence_ref")));
    let said = format!("{observer} {act}: {what}.");
    if evidence.is_empty() {
        ended(said, grounds)
    } else {
        format!("{said} Reason: {} Evidence: {}", stopped(&reason), stopped(&evidence))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use uuid::Uuid;

    use super::*;

    fn event(kind: EventKind, detail: Option<Value>) -> AttemptEvent {
        AttemptEvent {
            id: 1,
            attempt: Uuid::nil(),
            kind,
            version: None,
            worker: None,
            observed_by: Some("rosa".to_owned()),
            detail,
            recorded_at: OffsetDateTime::UNIX_EPOCH,
        }
    }

    #[test]
    fn every_kind_is_told_whatever_its_detail_holds() {
        let odd = [None, Some(json!(null)), Some(json!([])), Some(json!({ "outcome": 7, "expected": "?", "why": {} }))];
        for kind in EventKind::ALL {
            for detail in &odd {
                let said = of_event(&event(*kind, detail.clone()));
                assert!(said.ends_with(['.', ' ', ':']) || said.contains("does not know"), "{kind}: {said}");
            }
        }
    }

    #[test]
    fn a_persons_decision_is_told_with_reason_and_evidence() {
        let by_hand =
            json!({ "outcome": "Completed", "rests_on": "person", "reason": "they have it", "evidence_ref": "case 7" });
        let said = of_event(&event(EventKind::Reconciled, Some(by_hand)));
        assert_eq!(said, "rosa settled the outcome: Completed. Reason: they have it. Evidence: case 7.");
        let corrected =
            json!({ "from": "Completed", "to": "Failed", "reason": "wrong log.", "evidence_ref": "case 8" });
        let said = of_event(&event(EventKind::Corrected, Some(corrected)));
        assert_eq!(said, "rosa corrected the outcome: from Completed to Failed. Reason: wrong log. Evidence: case 8.");
        let by_host =
            json!({ "outcome": "Failed", "rests_on": "absent_fence", "proof": { "because": "It never published." } });
        let said = of_event(&event(EventKind::Reconciled, Some(by_host)));
        assert_eq!(said, "rosa settled the outcome: Failed. It never published.");
    }

    #[test]
    fn what_the_reconciler_and_recovery_record_is_told_with_its_grounds() {
        // This is the document that `upkeep` writes.
        let proof = json!({ "conclusion": "identical", "sentence": "The file is there.", "observation": null });
        let of = |kind, outcome: &str| of_event(&event(kind, Some(json!({ "outcome": outcome, "proof": proof }))));
        assert_eq!(of(EventKind::Reconciled, "Completed"), "rosa settled the outcome: Completed. The file is there.");
        assert!(of(EventKind::ResolvedByRecovery, "Completed").ends_with("recorded Completed. The file is there."));
        // A conclusion that recovery did not apply must not be shown as the reason for the recorded outcome.
        assert!(of(EventKind::ResolvedByRecovery, "OutcomeUnknown").ends_with("recorded OutcomeUnknown."));
    }
}
