//! The short form of an explanation: one headline and a few notes.
//!
//! It leaves out the protocol, codes and ids. It always mentions a refusal by the partner, a contradiction, recovery
//! mode, and that the file may have arrived.

use waybill_rules::job::model::Job;
use waybill_rules::job::status::{FailureReason, Status};
use waybill_rules::shown::literal;
use waybill_rules::stored_text::SERVER_LOG;
use waybill_store::ComingLook;

use super::alert::Alert;
use super::api_words::ApiWords;
use super::cause::cause;
use super::delivery::DeliveryState;
use super::evidence::text;
use super::partner_side::{AnswerKind, Awaited, SeenFile};
use super::receipt::DeliveryReceipt;
use super::sending::Sending;
use super::{Record, file_set, kept_file};
use crate::text::titles;
use crate::text::words::{at, bounded, day_and_time, is_generated_key, shortened, stopped};

/// Most characters of a file's name or a delivery key.
const NAME: usize = 200;
/// The most words that are quoted from a person or a partner.
const QUOTED_WORDS: usize = 20;

/// The headline, and the sentences that follow it.
pub(super) fn headline_and_notes(record: &Record, receipt: Option<&DeliveryReceipt>) -> (String, Vec<String>) {
    let (job, file, partner) = (&record.job, file_name(record), record.destination_name());
    let deciding = record.deciding_job();
    let mut notes = Vec::new();
    let headline = if record.held || record.key_in_doubt() {
        notes.push("The database was restored or failed over, so this job's history may be incomplete.".to_owned());
        notes.extend(cause(deciding, record.family.events(deciding.id)));
        format!("{} is paused for recovery, and may have been delivered to {partner}.", file.subject)
    } else if let Some(headline) = answered(record, &file) {
        notes.push(match receipt {
            // A file can only be refused after it has arrived, so a refusal contradicts nothing.
            Some(receipt) if receipt.answer.as_ref().is_some_and(|answer| answer.kind == AnswerKind::Refused) => {
                let at = receipt.delivered_at.map(|at| day_and_time(at.0, &record.zone, record.conditions.now));
                format!("The file had reached {partner}{}.", at.map_or_default(|at| format!(" on {at}")))
            }
            Some(receipt) => format!("This contradicts the recorded outcome: {}", receipt.without_path()),
            None => recorded_beside_an_answer(record).to_owned(),
        });
        // The receipt's first warning is this answer.
        notes.extend(receipt.iter().flat_map(|receipt| receipt.warnings.iter().skip(1).cloned()));
        headline
    } else if let Some(said) = ApiWords::of(record) {
        let (words, headline) = match &said {
            ApiWords::Refused(words) => (words, format!("{partner} refused {}", file.object)),
            ApiWords::Failed(words) => {
                notes.push("The partner may have kept some of its rows. Ask them which.".to_owned());
                (words, format!("{partner} failed to import {}", file.object))
            }
        };
        let words = shortened(words, QUOTED_WORDS);
        match receipt {
            Some(receipt) => notes.extend(receipt.warnings.iter().cloned()),
            None => notes.extend(reasons(record).into_iter().filter(|note| !note.contains(&words))),
        }
        stopped(&format!("{headline}: {words}"))
    } else if let Some(receipt) = receipt {
        notes.extend(receipt.warnings.iter().cloned());
        receipt.sentence.clone()
    } else {
        notes.extend(reasons(record));
        undelivered(record, &file)
    };
    notes.extend(other_jobs(record));
    notes.extend(file_set::remark(&record.conditions).filter(|_| file_set::incomplete(&record.conditions).is_none()));
    notes.extend(kept_file::remarks(&record.conditions));
    notes.extend(record.note_on_refused_serial());
    if !record.conditions.resent_by.is_empty() && answered(record, &file).is_some() {
        notes.push("The answer may refer to the resent copy, which has the same delivery key.".to_owned());
    }
    if record.may_have_been_replaced && receipt.is_none() && !record.key_in_doubt() && record.purged_at.is_none() {
        notes.push("It may have been delivered during the period lost in a database restore or failover.".to_owned());
    }
    if record.conditions.deadline_missed {
        notes.extend(record.conditions.deadline.map(|time| format!("It missed its deadline, {}.", at(time))));
    }
    if let Some((by, why)) =
        record.problem.as_ref().and_then(|one| one.given_up_by.as_ref().zip(one.given_up_because.as_ref()))
    {
        notes.push(stopped(&format!("{} dismissed it: {}", bounded(by, NAME), literal(&shortened(why, QUOTED_WORDS)))));
    }
    if record.holds_up() {
        notes.push("It is blocking later jobs for this destination.".to_owned());
    }
    notes.extend(record.purged_at.filter(|_| receipt.is_none()).map(|at| format!("Its history was purged at {at}.")));
    notes.extend(record.later_looks().and_then(|looks| match looks.next {
        ComingLook::UnderWay => Some("Checking the partner's server…".to_owned()),
        ComingLook::Due => Some("Waybill is about to check this file on the partner's server.".to_owned()),
        ComingLook::At(time) if job.status == Status::OutcomeUnknown => {
            Some(format!("Waybill will check again at {}.", at(time)))
        }
        ComingLook::At(_) | ComingLook::Never => None,
    }));
    (headline, notes)
}

/// What a delivery is called at the beginning of a sentence, and within one.
struct FileName {
    subject: String,
    object: String,
}

fn file_name(record: &Record) -> FileName {
    let job = &record.job;
    let built = job.expected.as_ref().or(record.family.jobs().iter().find_map(|other| other.expected.as_ref()));
    let is_unsent_set = record.conditions.set.as_ref().is_some_and(|set| !set.is_member() && !set.has_begun);
    let kept = record.conditions.fixed_file().filter(|_| !is_unsent_set);
    let name = built.map(|file| &file.name).or(kept.map(|kept| &kept.name));
    let (subject, object) = match name.filter(|name| !titles::has_generated_key(name, &job.delivery_key)) {
        Some(name) if record.conditions.resends.is_some() => {
            (format!("The resend of {}", bounded(name, NAME)), format!("the resend of {}", bounded(name, NAME)))
        }
        Some(name) => (bounded(name, NAME), bounded(name, NAME)),
        None if is_generated_key(&job.delivery_key) => {
            let original = record.family.original(job);
            let when = day_and_time(original.created_at, &record.zone, record.conditions.now);
            (format!("The file from {when},"), format!("the file from {when}"))
        }
        None => {
            let name = titles::name(&job.delivery_key, job.created_at, &record.zone, record.conditions.now);
            (format!("The delivery “{name}”"), format!("the delivery “{name}”"))
        }
    };
    FileName { subject, object }
}

/// The headline if the partner's answer speaks against the delivery or against its recorded outcome. If a later job of
/// the key is delivered or still open, an answer to the earlier job is only a note.
fn answered(record: &Record, file: &FileName) -> Option<String> {
    let (partner, file) = (record.destination_name(), &file.object);
    let deciding = record.deciding_job();
    let answer = record.family.answer(deciding)?;
    let said = match answer.kind {
        AnswerKind::Received | AnswerKind::Accepted | AnswerKind::PartlyAccepted if !answer.contradicts_the_record => {
            return None;
        }
        AnswerKind::Received => format!("{partner} received {file}"),
        AnswerKind::PartlyAccepted => format!("{partner} accepted only part of {file}"),
        AnswerKind::Accepted => format!("{partner} accepted {file}"),
        AnswerKind::Refused => format!("{partner} refused {file}"),
        AnswerKind::Duplicate => format!("{partner} reported {file} as a duplicate"),
        AnswerKind::OtherContent => format!("{partner} accepted content that differs from what we sent as {file}"),
    };
    let of_api = record.conditions.refused_result.clone().filter(|_| deciding.id == record.job.id);
    let reason = answer.reason.or(of_api).map(|reason| format!(": {}", shortened(&reason, QUOTED_WORDS)));
    Some(stopped(&(said + &reason.unwrap_or_default())))
}

fn recorded_beside_an_answer(record: &Record) -> &'static str {
    match record.recorded_state() {
        DeliveryState::Unknown => "The outcome stays unknown until someone settles it.",
        DeliveryState::Found => "A retry found that the partner already had the file, and sent nothing.",
        DeliveryState::Delivered
        | DeliveryState::UnderWay
        | DeliveryState::AwaitsAutomaticRetry
        | DeliveryState::Partial
        | DeliveryState::NotDelivered => {
            if record.family.answer(record.deciding_job()).is_some_and(|answer| answer.contradicts_the_record) {
                "This contradicts the recorded outcome, which says that it was not delivered."
            } else {
                "It is recorded as not delivered."
            }
        }
    }
}

/// The headline of a delivery without a receipt. The job that decides the delivery's state gives it.
fn undelivered(record: &Record, file: &FileName) -> String {
    let (job, partner, subject) = (record.deciding_job(), record.destination_name(), &file.subject);
    if let Some(refusal) = record.conditions.refusal().filter(|refusal| refusal.job == job.id) {
        return format!("{} It was not sent to {partner}.", refusal.sentence(&file.object));
    }
    let says = match job.status {
        _ if record.family.found_the_file(job) => format!("was found at {partner}, but is not recorded as delivered"),
        Status::Queued => format!("is waiting to be sent to {partner}"),
        Status::Running if job.stop_request.is_some() => format!("is being stopped, and will not be sent to {partner}"),
        Status::Running => format!("is being prepared for {partner}"),
        Status::Delivering => format!("is being sent, and can reach {partner} at any moment"),
        Status::OutcomeUnknown => format!("may have reached {partner}. We do not know yet"),
        Status::Canceled | Status::Stopped if job.replaces.is_none() => {
            format!("was canceled, and nothing was sent to {partner}")
        }
        Status::Rejected if job.replaces.is_none() => format!("was not sent to {partner}"),
        Status::Completed => format!("is recorded as delivered to {partner}"),
        Status::Failed | Status::Canceled | Status::Stopped | Status::Rejected => {
            format!("was not delivered to {partner}")
        }
    };
    format!("{subject} {says}.")
}

/// Why the job that was asked about waits or has ended without a delivery.
fn reasons(record: &Record) -> Vec<String> {
    let (job, partner) = (&record.job, &record.partner);
    if record.purged_at.is_some() || record.deciding_job().id != job.id {
        return Vec::new();
    }
    if job.status == Status::Queued {
        return record.queue_reason().in_short(&record.conditions);
    }
    let is_unknown = job.status == Status::OutcomeUnknown;
    let events = record.family.events(job.id);
    let sending = Sending::of(job, events).filter(|_| is_unknown);
    [
        sending.map(|sending| sending.sentence(&record.zone, record.conditions.now)),
        cause(job, events),
        // The recorded text says so where the database's own message was left out.
        (events.last().and_then(|event| text(event, "/cause")).filter(|cause| cause.contains(SERVER_LOG))).map(|_| {
            "See the source database's log for details. They are omitted here because they may contain row data."
                .to_owned()
        }),
        partner.triggers.as_ref().map(|triggers| format!("Waybill could not confirm the {}.", triggers.called())),
        partner.answer.as_ref().map(|answer| match answer.kind {
            AnswerKind::Accepted => "The partner has accepted it.".to_owned(),
            other => format!("The partner {}.", other.verb()),
        }),
        partner.alert.as_ref().map(Alert::in_short),
        partner.awaited.map(Awaited::sentence),
        partner.standing.as_ref().and_then(crate::answers::standing::remark_on_unmatched),
        partner
            .seen_file
            .filter(|seen| partner.seen_since && !is_unknown && seen.may_be_ours())
            .map(SeenFile::sentence),
        super::adoption::remark(job, &record.family),
        record.conditions.bars_replacement().filter(|_| job.status.is_replaceable(job.failure_reason)),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Notes about the other jobs of the key, and about an automatic retry.
fn other_jobs(record: &Record) -> Vec<String> {
    let (job, deciding, state) = (&record.job, record.deciding_job(), record.recorded_state());
    let cause_of = |job: &Job| cause(job, record.family.events(job.id)).filter(|_| record.purged_at.is_none());
    let mut notes = Vec::new();
    if deciding.id != job.id {
        let other = if deciding.replaces.is_some() { "a retry" } else { "the original job" };
        let own = match job.status {
            Status::Failed if job.failure_reason != Some(FailureReason::OriginalDelivered) => "This job failed.",
            Status::OutcomeUnknown => "This job may have delivered the file too.",
            Status::Failed | Status::Canceled | Status::Stopped | Status::Rejected => "This job sent nothing.",
            Status::Completed => "This job is recorded as delivered too.",
            Status::Queued | Status::Running | Status::Delivering => "This job has not ended yet.",
        };
        let is_made_good =
            job.status == Status::Failed && deciding.status == Status::Completed && deciding.replaces.is_some();
        notes.push(if is_made_good {
            "This job failed, but a retry delivered the file.".to_owned()
        } else {
            format!("The status above comes from {other}. {own}")
        });
        notes.extend(cause_of(job));
    } else if let Some(latest) = record.family.jobs().first().filter(|latest| latest.id != job.id)
        && state.has_ended_undelivered()
    {
        let says = match cause_of(latest) {
            Some(cause) if Some(&cause) == cause_of(job).as_ref() => "ended in the same way.".to_owned(),
            Some(cause) => format!("did not deliver it either. {cause}"),
            None => "sent nothing.".to_owned(),
        };
        notes.push(format!("The latest retry {says}"));
    }
    if job.replaces.is_some() && job.status == Status::Failed && deciding.id == job.id {
        notes.push("This job is a retry, and it also failed.".to_owned());
    }
    let third = |other: &&Job| other.id != job.id && other.id != deciding.id;
    if state == DeliveryState::UnderWay
        && record.family.jobs().iter().filter(third).any(|other| other.status == Status::OutcomeUnknown)
    {
        notes.push("An earlier job for this delivery may have delivered the file already.".to_owned());
    }
    if state == DeliveryState::Unknown && record.family.jobs().iter().any(|other| record.family.found_the_file(other)) {
        notes.push("A retry found that the partner has the file.".to_owned());
    }
    let mut answers = record.family.jobs().iter().filter(|other| other.id != deciding.id);
    if answers.any(|other| record.family.answer(other).is_some_and(|answer| answer.contradicts_the_record)) {
        notes
            .push("The partner's answer contradicts the recorded outcome of another job for this delivery.".to_owned());
    }
    if state.is_undelivered_so_far() {
        notes.extend(record.delivery().sentence);
    }
    notes
}
