//! What a partner's API has said against a delivery.

use waybill_rules::api::{ApiRefusal, commit_got_an_error, shows_only_a_size};
use waybill_rules::job::evidence::{Answer, Evidence};
use waybill_rules::job::status::Status;
use waybill_rules::stored_text::{parse_failed_import, parse_partners_words};
use waybill_store::AttemptEvent;

use super::Record;
use super::evidence::evidence;

pub(super) const STORED_WITH_AN_ERROR: &str =
    "The server has stored all bytes, but answered with an error, so it may not have imported them";

/// True if the commit has got an error, and the status route has shown only that all bytes are stored.
pub(super) fn is_stored_with_an_error(events: &[AttemptEvent]) -> bool {
    let documents: Vec<_> = events.iter().filter_map(evidence).collect();
    commit_got_an_error(&documents)
        && documents.iter().filter_map(|found| found.look()?.look.as_ref()).any(shows_only_a_size)
}

/// The partner's own words about a file that it has not taken.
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
                    Some(Self::Refused(parse_partners_words(&text)?.to_owned()))
                }
                _ => None,
            }),
            Status::OutcomeUnknown => newest_first.find_map(|found| {
                if let Evidence::Publish { answer: Answer::Unanswered { why }, .. } = &found {
                    return Some(Self::Failed(parse_partners_words(why)?.to_owned()));
                }
                let refusal = ApiRefusal::seen_in(&found.look()?.look.as_ref()?.found)?;
                refusal.words.map(if refusal.kept_nothing { Self::Refused } else { Self::Failed })
            }),
            _ => None,
        }
    }
}
