//! The message with which a partner's API has refused a delivery, or reported that its import failed.

use waybill_rules::api::ApiRefusal;
use waybill_rules::job::evidence::{Answer, Evidence};
use waybill_rules::job::status::Status;
use waybill_rules::stored_text::{parse_failed_import, parse_partner_text};

use super::Record;
use super::evidence::evidence;

/// The partner's own text about a file that it has not accepted.
pub(super) enum ApiWords {
    /// The API has refused the file, and has kept nothing.
    Refused(String),
    /// The import has failed, and nobody has said yet which of its rows the partner has kept.
    Failed(String),
}

impl ApiWords {
    /// A refusal of the whole file by the route of a result is an answer, and is not found here.
    pub fn of(record: &Record) -> Option<Self> {
        let job = record.deciding_job();
        let events = record.family.events(job.id).iter().filter(|event| Some(event.attempt) == job.attempt);
        let mut newest_first = events.rev().filter_map(evidence);
        match job.status {
            Status::Completed if job.id == record.job.id => {
                Some(Self::Failed(parse_failed_import(record.conditions.unknown_result.as_deref()?)?.to_owned()))
            }
            Status::Failed => newest_first.find_map(|found| match found {
                Evidence::Publish { answer: Answer::Refused { text, .. }, .. } => {
                    Some(Self::Refused(parse_partner_text(&text)?.to_owned()))
                }
                _ => None,
            }),
            Status::OutcomeUnknown => newest_first.find_map(|found| {
                if let Evidence::Publish { answer: Answer::Unanswered { why }, .. } = &found {
                    return Some(Self::Failed(parse_partner_text(why)?.to_owned()));
                }
                let refusal = ApiRefusal::seen_in(&found.look()?.look.as_ref()?.found)?;
                refusal.words.map(if refusal.kept_nothing { Self::Refused } else { Self::Failed })
            }),
            _ => None,
        }
    }
}
