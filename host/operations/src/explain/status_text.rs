//! The sentences for a job's status, and for what the partner can be told.
//!
//! These functions are pure and cover every state. `golden/status_text.txt` prints them all, for people to review. They
//! never say "not delivered" of an unknown outcome, "delivered" of a delivery in progress, or "canceled" of a file that
//! may have been sent.

use waybill_rules::answers::AnswerResult;
use waybill_rules::job::evidence::Evidence;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{CancellationOutcome, EventKind, FailureReason, Status};
use waybill_rules::job::verdict::WhyUnknown;
use waybill_store::AttemptEvent;

use super::alert::Alert;
use super::error_text;
use super::evidence::{STORED_WITH_AN_ERROR, evidence, is_stored_with_an_error};
use super::family::{Beside, Key, concludes};
use super::partner_side::{AnswerKind, PartnerAnswer, PartnerSide, SeenFile};
use super::queue_reason::QueueReason;
use super::trigger::Unconfirmed;
use crate::text::words::{at, bounded, period, quoted, sentence, stopped};

/// The most characters that are quoted from a person.
const WORDS: usize = 400;

/// Describes the outcome of a cancellation, and claims no more than is known.
pub fn cancellation(outcome: CancellationOutcome, found: Status) -> String {
    match outcome {
        CancellationOutcome::CanceledWhileQueued => {
            "The job was still queued and is now canceled. It was not sent.".to_owned()
        }
        CancellationOutcome::StopRequested => {
            "The job is running and was asked to stop. It will not be delivered.".to_owned()
        }
        CancellationOutcome::StopAlreadyRequested => {
            "The job is running and had already been asked to stop. It will not be delivered.".to_owned()
        }
        CancellationOutcome::AlreadyCanceled => "The job had already been canceled.".to_owned(),
        CancellationOutcome::AlreadyEnded => format!("The job had already ended as {found}; nothing was changed."),
        CancellationOutcome::TooLate => match found {
            Status::Completed => "It is too late: the job is recorded as delivered.".to_owned(),
            Status::OutcomeUnknown => {
                "It is too late: sending had already started, and it is not known yet whether the file arrived."
                    .to_owned()
            }
            Status::Queued | Status::Running => {
                "It is too late: sending has already started for a file in this set.".to_owned()
            }
            Status::Delivering | Status::Canceled | Status::Rejected | Status::Stopped | Status::Failed => {
                "It is too late: sending had already started, and the file may reach the partner.".to_owned()
            }
        },
    }
}

/// The job's status together with the partner's acknowledgment, which comes first if it contradicts the recorded
/// outcome. `because` is the reason that the last conclusion gave.
pub(super) fn status(
    job: &Job,
    because: Option<&str>,
    why_unknown: Option<WhyUnknown>,
    queue: &QueueReason<'_>,
    partner: &PartnerSide,
) -> String {
    let triggers = partner.triggers.as_ref().map(Unconfirmed::sentences).filter(|said| !said.is_empty());
    let recorded =
        recorded(job, because, why_unknown, queue, partner) + &triggers.map_or_default(|said| format!(" {said}"));
    let seen = partner.seen_file.map_or_default(|seen| format!(" {}", seen.sentence()));
    let answered = |answer: &PartnerAnswer| format!("The partner {} {}", answer.kind.verb(), answer.source());
    match (&partner.answer, partner.awaited) {
        (Some(answer), _) if answer.contradicts_the_record => {
            format!("{}, which contradicts the recorded outcome. {recorded}{seen}", answered(answer))
        }
        (Some(answer), _) if job.status == Status::OutcomeUnknown && answer.kind.is_against() => {
            format!("{}. The outcome stays unknown until someone settles it.{seen}", answered(answer))
        }
        (Some(answer), _) => format!("{recorded} {}.{seen}", answered(answer)),
        (None, awaited) => {
            let awaited = awaited.map_or_default(|awaited| format!(" {}", awaited.sentence()));
            let alert = partner.alert.as_ref().map_or_default(|alert| alert.sentence() + " ");
            format!("{alert}{recorded}{awaited}{}", if partner.seen_since { seen } else { String::new() })
        }
    }
}

/// The job's status without the partner's acknowledgment.
fn recorded(
    job: &Job,
    because: Option<&str>,
    why_unknown: Option<WhyUnknown>,
    queue: &QueueReason<'_>,
    partner: &PartnerSide,
) -> String {
    let fenced = job.publish_intended_at.is_some();
    match job.status {
        Status::Queued => queue.sentence(job),
        Status::Running if job.stop_request.is_some() => {
            "The job was asked to stop. Its file will not be delivered.".to_owned()
        }
        Status::Running => "The file is being prepared. Nothing has been sent.".to_owned(),
        Status::Delivering if fenced => {
            "The file is being published now and can reach the partner at any moment.".to_owned()
        }
        Status::Delivering => "Delivery is in progress, and can complete at any moment.".to_owned(),
        Status::Canceled => "Canceled while it was queued. Nothing was sent.".to_owned(),
        Status::Rejected => {
            let said = job.rejection.as_ref().and_then(|rejection| rejection.get("sentence"));
            let said = said.and_then(|text| text.as_str()).unwrap_or("no reason is recorded");
            format!("Rejected before its file was sent: {}", stopped(&bounded(said, WORDS)))
        }
        Status::Stopped => "Stopped before the upload started. Nothing was sent.".to_owned(),
        Status::Completed if partner.answer.is_none() && matches!(partner.alert, Some(Alert::FileChanged(_))) => {
            format!("Recorded as delivered, on this earlier evidence: {}", because.unwrap_or("No reason is recorded."))
        }
        Status::Completed => format!("Recorded as delivered. {}", because.unwrap_or("No reason is recorded.")),
        Status::OutcomeUnknown if fenced && why_unknown == Some(WhyUnknown::NotPromisedWhole) => {
            "We uploaded the file. It counts as delivered once the partner confirms it, or you do.".to_owned()
        }
        Status::OutcomeUnknown if fenced || why_unknown == Some(WhyUnknown::TemporaryTaken) => format!(
            "It is not known whether the file was delivered. {}",
            because.unwrap_or("The worker stopped responding at the last step of the delivery.")
        ),
        Status::OutcomeUnknown => format!(
            "It is not settled yet whether the file was delivered. {} There is no record that this attempt reached \
             its last step, so it will be settled as not delivered, unless the database lost data or an API calls the upload complete.",
            because.unwrap_or("The worker stopped responding before the last step of the delivery.")
        ),
        Status::Failed => failed(job.failure_reason, job.delivery_authorized_at.is_some(), because),
    }
}

/// Why the last conclusion has left the outcome unknown, unless the server's reply says more.
pub(super) fn why_unknown(events: &[AttemptEvent]) -> Option<WhyUnknown> {
    if super::evidence::is_taken_without_publish(events) {
        return Some(WhyUnknown::TemporaryTaken);
    }
    let code = super::evidence::conclusion(events.iter().rev().find(|event| concludes(event.kind))?)?;
    WhyUnknown::ALL.iter().copied().find(|why| why.as_str() == code && !is_stored_with_an_error(events))
}

fn failed(reason: Option<FailureReason>, authorized: bool, because: Option<&str>) -> String {
    let because = because.unwrap_or("No reason is recorded.");
    match reason {
        Some(FailureReason::BuildFailed) if authorized => format!("Recorded as not built. {because}"),
        Some(FailureReason::BuildFailed) => format!("The file could not be prepared. Nothing was sent. {because}"),
        Some(FailureReason::AttemptsExhausted) if authorized => format!("Recorded as given up. {because}"),
        Some(FailureReason::AttemptsExhausted) => format!("All attempts were used up. Nothing was sent. {because}"),
        Some(FailureReason::NotDelivered) => format!("Recorded as not delivered. {because}"),
        Some(FailureReason::FinalNameOccupied) => {
            format!("Not delivered, because the file name was already in use. {because}")
        }
        Some(FailureReason::OriginalDelivered) => {
            format!("This retry was not sent, because the partner already had the file from an earlier job. {because}")
        }
        None => format!("Failed without a recorded code. {because}"),
    }
}

/// The reason that the last conclusion gave: the evidence's, or a named person's.
pub fn because(events: &[AttemptEvent]) -> Option<String> {
    let last = events.iter().rev().find(|event| concludes(event.kind) || event.kind == EventKind::AttemptsExhausted)?;
    if last.kind == EventKind::AttemptsExhausted {
        return Some(why_exhausted(last));
    }
    let detail = last.detail.as_ref()?;
    // These say more than the recorded conclusion, and a later check can find them.
    if detail.get("evidence_ref").is_none() {
        if super::evidence::is_taken_without_publish(events) {
            return Some(WhyUnknown::TemporaryTaken.sentence().to_owned());
        } else if last.kind != EventKind::Reconciled && is_stored_with_an_error(events) {
            return Some(stopped(STORED_WITH_AN_ERROR));
        }
    }
    let text = |name: &str| detail.get(name).and_then(|value| value.as_str()).map(|text| quoted(text, WORDS));
    match (text("reason"), text("evidence_ref")) {
        (Some(reason), Some(evidence)) => Some(format!(
            "{} recorded this: {} Evidence: {}",
            last.observed_by.as_deref().unwrap_or("Someone"),
            stopped(&reason),
            stopped(&evidence)
        )),
        _ if held_back(events, last).is_some() => held_back(events, last),
        // A job that failed before its authorization records a cause in place of a conclusion.
        _ => super::cause::of_failed_upload(last, events)
            .or_else(|| Some(stopped(&bounded(grounds(detail)?, WORDS))))
            .or_else(|| Some(sentence(&bounded(&error_text::in_full(super::evidence::text(last, "/cause")?), WORDS)))),
    }
}

/// How the last attempt ended, for a job that has used up its attempts.
pub(super) fn why_exhausted(event: &AttemptEvent) -> String {
    match super::evidence::text(event, "/why") {
        Some(why) => format!("The last one failed: {}", stopped(&bounded(&error_text::in_full(why), WORDS))),
        None => "The worker stopped responding during the last attempt.".to_owned(),
    }
}

/// Why the host sent nothing in the attempt that ended with the event `last`.
fn held_back(events: &[AttemptEvent], last: &AttemptEvent) -> Option<String> {
    let same = events.iter().filter(|event| event.attempt == last.attempt && last.kind == EventKind::Finished);
    same.filter_map(evidence).find_map(|evidence| match evidence {
        Evidence::Receipt(receipt) => {
            receipt.held_back.map(|why| sentence(&format!("nothing was sent: {}", bounded(&why, WORDS))))
        }
        _ => None,
    })
}

/// The sentence of the conclusion that a worker, recovery or the reconciler recorded. A conclusion that recovery reached
/// but did not apply does not count.
pub(super) fn grounds(detail: &serde_json::Value) -> Option<&str> {
    let text = |pointer: &str| detail.pointer(pointer).and_then(|value| value.as_str());
    let unknown = text("/outcome") == Some(Status::OutcomeUnknown.as_str());
    text("/proof/because").or_else(|| text("/proof/sentence").filter(|_| !unknown))
}

/// What one job, without the others of its key, says about the delivery.
enum Own {
    Delivered,
    /// The original's file was found at the partner.
    OriginalDelivered,
    InProgress,
    /// The file may have arrived.
    MayHave,
    /// The file has not been sent yet.
    ToCome,
    /// The file was not sent, and this job will not send it.
    NotSent,
    NotDelivered,
    /// The final name is taken by a file that was not shown to be this delivery.
    Occupied,
}

/// What the partner can be told today. The partner knows the delivery, not our jobs, so the other
/// jobs of the key count too; and the partner knows best what it answered.
pub(super) fn to_the_partner(job: &Job, key: Key, partner: &PartnerSide) -> String {
    let it = job
        .expected
        .as_ref()
        .map_or_else(|| format!("The delivery {}", job.delivery_key), |file| bounded(&file.name, WORDS));
    if let Some(Alert::FileChanged(_)) = partner.alert {
        return format!("{it} was sent, but it is no longer on your server as we sent it. Did you receive all of it?");
    }
    let own = match own(job) {
        _ if key.overtaken => Own::NotDelivered,
        Own::Occupied if key.adopted => Own::NotDelivered,
        own => own,
    };
    if let Some(says) = partner.answer.as_ref().and_then(|answer| answered(&own, key, answer, partner.seen_file)) {
        return format!("{it} {says}{}{}", counts(partner), trigger(partner, key));
    }
    let trigger = trigger(partner, key);
    let says = match (own, key.beside) {
        (Own::Delivered | Own::OriginalDelivered, Beside::MayHave | Beside::Delivered)
        | (Own::InProgress | Own::MayHave, Beside::Delivered | Beside::Found)
            if key.publishes > 1 =>
        {
            "was delivered. We may have sent it more than once."
        }
        (Own::OriginalDelivered, _) => "was delivered when we sent it before.",
        (Own::Delivered, _)
        | (Own::InProgress | Own::MayHave | Own::ToCome | Own::NotSent, Beside::Delivered | Beside::Found) => {
            "was delivered."
        }
        (Own::NotDelivered | Own::Occupied, Beside::Delivered) => "was delivered in a separate transfer.",
        (Own::NotDelivered | Own::Occupied, Beside::Found) => {
            "was recorded as not delivered, but we found it on your server later. Please check whether you have it, and do not delete it."
        }
        (Own::InProgress, Beside::Nothing | Beside::ToCome) => {
            "is being sent right now. We cannot say yet whether it has arrived."
        }
        (Own::MayHave, Beside::Nothing | Beside::ToCome | Beside::MayHave)
        | (Own::InProgress | Own::ToCome | Own::NotSent | Own::NotDelivered | Own::Occupied, Beside::MayHave) => {
            "may have reached you. Please check whether you have it, and do not delete it."
        }
        (Own::ToCome, Beside::Nothing | Beside::ToCome)
        | (Own::NotSent | Own::NotDelivered | Own::Occupied, Beside::ToCome) => "has not been delivered yet.",
        (Own::NotSent, Beside::Nothing) => "was not sent, and no delivery is planned at the moment.",
        (Own::NotDelivered, Beside::Nothing) => "was not delivered.",
        (Own::Occupied, Beside::Nothing) => {
            "could not be delivered, because its name is already taken. What do you have under that name? Please do not delete it."
        }
    };
    let awaited = match partner.awaited {
        Some(awaited) if awaited.over => {
            format!(" We have not received your answer, which was due within {}.", period(awaited.within))
        }
        Some(awaited) => format!(" We expect your answer by {}.", at(awaited.until)),
        None => String::new(),
    };
    format!("{it} {says}{trigger}{awaited}")
}

/// The combined counts from the partner's answers, if they say more than the result for the whole file.
fn counts(partner: &PartnerSide) -> String {
    let Some(standing) = partner.standing.as_ref().filter(|one| one.result != Some(AnswerResult::Refused)) else {
        return String::new();
    };
    let verb = if standing.silence.is_some() { "have on record:" } else { "count" };
    let counts = standing.accepted_rows.filter(|rows| *rows > 0).map(|_| format!(" We {verb} {}.", standing.summary));
    let awaited = standing.awaited_until.map(|until| {
        let verb = if standing.is_overdue { "expected" } else { "expect" };
        format!(" We {verb} your decision on all of it by {}.", at(until.0))
    });
    counts.into_iter().chain(awaited).collect()
}

/// What is said of a trigger that is not confirmed, while nothing else shows that the file was delivered.
fn trigger(partner: &PartnerSide, key: Key) -> String {
    let Some(triggers) = &partner.triggers else { return String::new() };
    let asks = match (key.beside, partner.answer.as_ref().map(|answer| answer.kind)) {
        (Beside::Delivered | Beside::Found, _)
        | (_, Some(AnswerKind::Refused | AnswerKind::Duplicate | AnswerKind::OtherContent)) => {
            return String::new();
        }
        (_, Some(AnswerKind::Received | AnswerKind::Accepted | AnswerKind::PartlyAccepted)) => ".",
        (_, None) => ": please check whether you have that, too.",
    };
    format!(" We could not confirm its {}{asks}", triggers.called())
}

/// What the partner can be told if they sent an acknowledgment. `None` if it concerns a job that another one has followed.
fn answered(own: &Own, key: Key, answer: &PartnerAnswer, seen: Option<SeenFile>) -> Option<String> {
    let source = format!("(your answer {}, seen {})", answer.file, answer.seen_at);
    let verb = answer.kind.verb();
    let said = match (own, answer.kind) {
        (Own::InProgress | Own::ToCome | Own::NotSent | Own::Occupied, _) => return None,
        (Own::NotDelivered, _) if matches!(key.beside, Beside::MayHave | Beside::Found | Beside::Delivered) => {
            return None;
        }
        (Own::Delivered, AnswerKind::Received | AnswerKind::Accepted | AnswerKind::PartlyAccepted) => {
            format!("was delivered, and you {verb} {source}.")
        }
        (Own::OriginalDelivered, AnswerKind::Received | AnswerKind::Accepted | AnswerKind::PartlyAccepted) => {
            format!("was delivered when we sent it before, and you {verb} {source}.")
        }
        (Own::MayHave, AnswerKind::Received | AnswerKind::PartlyAccepted) => {
            format!("was sent to you, and you {verb} {source}. Please do not delete it.")
        }
        (Own::MayHave, AnswerKind::Accepted) => format!(
            "was accepted by you {source}, but we have not confirmed yet that it arrived. Please do not delete it."
        ),
        (Own::NotDelivered, AnswerKind::Received | AnswerKind::Accepted | AnswerKind::PartlyAccepted) => format!(
            "is recorded here as not delivered, but you {verb} {source}. Please keep it until we have cleared this up."
        ),
        (Own::Delivered | Own::OriginalDelivered | Own::MayHave, AnswerKind::Refused) => {
            format!("was sent to you, and you refused it {source}.")
        }
        (Own::NotDelivered, AnswerKind::Refused) => format!("was not delivered: you refused it {source}."),
        (Own::Delivered | Own::OriginalDelivered | Own::MayHave | Own::NotDelivered, AnswerKind::Duplicate) => {
            format!(
                "was sent to you, and you reported it as a duplicate {source}. What did you receive earlier, and \
                 when?"
            )
        }
        (Own::Delivered | Own::OriginalDelivered | Own::MayHave | Own::NotDelivered, AnswerKind::OtherContent) => {
            format!("was sent to you, but you accepted different content {source}. What do you have?")
        }
    };
    let seen = seen.filter(|_| answer.kind == AnswerKind::Refused).map(|seen| format!(" {}", seen.sentence()));
    let again = match key.beside {
        _ if key.publishes > 1 => " We may have sent it more than once.",
        Beside::ToCome => " Another delivery of it is planned.",
        Beside::Nothing | Beside::MayHave | Beside::Found | Beside::Delivered => "",
    };
    Some(format!("{said}{}{again}", seen.unwrap_or_default()))
}

const fn own(job: &Job) -> Own {
    match job.status {
        Status::Running if job.stop_request.is_some() => Own::NotSent,
        Status::Queued | Status::Running => Own::ToCome,
        Status::Delivering => Own::InProgress,
        Status::Canceled | Status::Rejected | Status::Stopped => Own::NotSent,
        Status::Completed => Own::Delivered,
        Status::OutcomeUnknown => Own::MayHave,
        Status::Failed => match job.failure_reason {
            Some(FailureReason::BuildFailed | FailureReason::AttemptsExhausted)
                if job.delivery_authorized_at.is_none() =>
            {
                Own::NotSent
            }
            Some(FailureReason::BuildFailed | FailureReason::AttemptsExhausted | FailureReason::NotDelivered)
            | None => Own::NotDelivered,
            Some(FailureReason::FinalNameOccupied) => Own::Occupied,
            Some(FailureReason::OriginalDelivered) => Own::OriginalDelivered,
        },
    }
}

#[cfg(test)]
pub(super) mod tests;
