//! The short timeline of a job: what became of its file, and what people and the partner have said about it. Workers,
//! attempts and checksums are left to the full timeline.

use waybill_rules::job::model::Job;
use waybill_rules::job::status::EventKind;
use waybill_store::AttemptEvent;
use waybill_store::decisions::{Decision, DecisionKind};

use super::evidence::text;
use super::family::concludes;
use super::timeline::WORDS;
use super::{Line, Record};
use crate::text::decisions;
use crate::text::words::{quoted, stopped};

/// `full` is the job's full timeline, and `decisions` are those about all jobs of its delivery.
pub(super) fn lines(record: &Record, full: &[Line], decisions: &[Decision]) -> Vec<Line> {
    let (job, events) = (&record.job, record.family.events(record.job.id));
    let shortened = |line: &Line| {
        let text = match events.iter().find(|event| line.key == format!("event {}", event.id)) {
            Some(event) => outcome(event)?,
            None if line.kind == "Created" => created(job),
            None => line.text.clone(),
        };
        Some(Line { text, ..line.clone() })
    };
    let mut lines: Vec<_> = full.iter().filter_map(shortened).collect();
    // The full timeline has cancellations and settlements already.
    let is_new =
        |one: &&Decision| one.job == job.id && ![DecisionKind::Canceled, DecisionKind::Settled].contains(&one.kind);
    lines.extend(decisions.iter().filter(is_new).enumerate().map(|(place, decision)| Line {
        key: format!("decision {place}"),
        at: decision.at,
        kind: "Decided".to_owned(),
        attempt: None,
        text: decisions::in_words(decision),
    }));
    lines.extend(answered(record));
    lines.sort_by_key(|line| line.at);
    lines
}

fn created(job: &Job) -> String {
    match &job.replacement_reason {
        Some(reason) => stopped(&format!("{} created this retry: “{}”", job.created_by, quoted(reason, WORDS))),
        None => format!("{} created the job.", job.created_by),
    }
}

/// `None` unless the event ends the job or changes its outcome.
fn outcome(event: &AttemptEvent) -> Option<String> {
    let is_unsent =
        [EventKind::Stopped, EventKind::StoppedByRecovery, EventKind::AttemptsExhausted].contains(&event.kind);
    if !is_unsent && !concludes(event.kind) {
        return None;
    }
    let outcome = match text(event, "/to").or_else(|| text(event, "/outcome")) {
        Some("Completed") => "delivered",
        Some(failed) if failed.starts_with("Failed") => "not delivered",
        _ if is_unsent || event.kind == EventKind::Failed => {
            return Some("The job ended, and sent nothing.".to_owned());
        }
        _ => return Some("The file may have arrived. Its outcome is unknown.".to_owned()),
    };
    let Some(evidence) = text(event, "/evidence_ref") else { return Some(format!("The file was {outcome}.")) };
    let person = event.observed_by.as_deref().unwrap_or("Somebody");
    let decided = decisions::with_reason(person, &format!("settled the file as {outcome}"), text(event, "/reason"));
    Some(format!("{decided} Evidence: {}", stopped(&quoted(evidence, WORDS))))
}

fn answered(record: &Record) -> Option<Line> {
    let of_reader = record.standing().and_then(|standing| {
        Some((standing.answered_at?, format!("After the partner's latest answer: {}.", standing.summary)))
    });
    let acknowledged = record.partner.answer.as_ref();
    let (at, text) =
        of_reader.or_else(|| acknowledged.map(|one| (one.seen_at, format!("The partner {}.", one.kind.verb()))))?;
    Some(Line { key: "answered".to_owned(), at, kind: "Answered".to_owned(), attempt: None, text })
}
