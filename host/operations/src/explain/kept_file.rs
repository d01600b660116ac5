//! What a kept file adds to the explanation of a job: its approval, its resends, and whether a replacement has the same bytes.

use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::policy::Conditions;
use waybill_rules::shown::literal;

use super::family::Family;
use super::sending::Sending;
use super::step::Consequence;
use crate::text::words::{bounded, counted, quoted, shortened, stopped};

/// The most characters of a name or a key.
const NAME: usize = 200;
/// The most words that are quoted from a person.
const QUOTED_WORDS: usize = 20;

/// What an API has replied about the job, if anything.
pub(super) fn reply_fields(conditions: &Conditions) -> Option<String> {
    let fields = &conditions.reply_fields;
    (!fields.is_empty()).then(|| bounded(&waybill_rules::api::fields_in_words(fields), 2 * NAME))
}

/// Sentences about the approval, the reference and the upload's own name, and about the other deliveries of the same file.
pub(super) fn remarks(conditions: &Conditions) -> Vec<String> {
    let approver = conditions.kept.as_ref().and_then(|kept| kept.approved_by.as_ref());
    let mut remarks = Vec::from_iter(approver.map(|person| format!("{} approved it.", quoted(person, NAME))));
    let issuer = conditions.kept.as_ref().and_then(|kept| kept.token_issued_by.as_ref());
    remarks.extend(
        issuer.map(|author| format!("The approver's token was issued by the job's author, {}.", quoted(author, NAME))),
    );
    // While a file awaits an approval, the reason for that wait says this already.
    let earlier = conditions.refusal().filter(|_| approver.is_some());
    remarks.extend(earlier.map(|refusal| refusal.sentence("an earlier version")));
    remarks.extend(conditions.reference.iter().map(|word| format!("Its reference is {}.", quoted(word, NAME))));
    remarks.extend(reply_fields(conditions).map(|fields| format!("The partner's API gave it the {fields}.")));
    remarks.extend(
        conditions
            .open_result
            .map(|id| format!("The partner's import result needs attention: see `waybill answer show {id}`.")),
    );
    let uploaded = conditions.upload.as_ref().and_then(|upload| upload.name.as_ref());
    remarks.extend(uploaded.map(|name| format!("The file given to Waybill was named “{}”.", quoted(name, NAME))));
    remarks.extend(conditions.resends.iter().map(|first| {
        let reason = stopped(&literal(&shortened(&first.reason, QUOTED_WORDS)));
        format!("It is a resend of the delivery “{}”. Reason: {reason}", quoted(&first.delivery_key, NAME))
    }));
    remarks.extend(conditions.resent_by.iter().map(|resend| {
        let stands = match resend.status {
            Status::Completed => "was delivered",
            Status::Queued | Status::Running | Status::Delivering => "has not ended yet",
            Status::OutcomeUnknown => "may have arrived",
            Status::Failed | Status::Canceled | Status::Rejected | Status::Stopped => "was not delivered",
        };
        format!(
            "{} asked for a resend, {}, which {stands}.",
            quoted(&resend.by, NAME),
            quoted(&resend.delivery_key, NAME)
        )
    }));
    remarks
}

/// True of a resend that has ended without a delivery, if a later one has delivered the file or still may.
pub(super) fn is_superseded(job: &Job, conditions: &Conditions) -> bool {
    let is_unsent = |status| matches!(status, Status::Failed | Status::Canceled | Status::Rejected | Status::Stopped);
    conditions.resends.is_some()
        && is_unsent(job.status)
        && conditions.resent_by.iter().any(|later| !is_unsent(later.status))
}

/// The job that was last authorized before this replacement. An expected file is recorded for both.
fn earlier_file<'a>(job: &Job, family: &'a Family) -> Option<&'a Job> {
    job.expected.as_ref()?;
    family.jobs().iter().find(|other| other.created_at < job.created_at && other.expected.is_some())
}

/// Whether a replacement's file has other bytes than the one before it. `None` unless both were built.
pub(crate) fn differs(job: &Job, family: &Family) -> Option<bool> {
    Some(earlier_file(job, family)?.expected.as_ref()?.sha256 != job.expected.as_ref()?.sha256)
}

/// Says whether a replacement's file is the same as the one before it.
pub(super) fn comparison(job: &Job, family: &Family) -> Option<String> {
    if !differs(job, family)? {
        return Some("The retry's file has the same checksum as the earlier one.".to_owned());
    }
    let rows = |job: &Job| Sending::of(job, family.events(job.id))?.rows;
    let how = match rows(job).zip(rows(earlier_file(job, family)?)) {
        Some((now, before)) if now != before => format!("it has {} instead of {before}", counted(now, "row")),
        _ => "the checksum changed".to_owned(),
    };
    Some(format!("The file was rebuilt for the retry, and differs from the earlier one: {how}."))
}

/// Where the file of a replacement would come from. `None` for a job with an uploaded file that is not kept otherwise.
pub(crate) fn source_of_replacement(conditions: &Conditions) -> Option<Consequence> {
    if conditions.replacement_has_file {
        Some(Consequence::SendsKeptFile)
    } else {
        conditions.upload.is_none().then_some(Consequence::BuiltAnew)
    }
}
