//! The partner's side of a delivery, as far as it is recorded: their acknowledgment, the file that was observed under the
//! final name, and an acknowledgment that is still expected.
//!
//! `status_text` and `advice` turn this into sentences. Nothing here reads the database. Acknowledgments are weighed as they
//! are for verdicts: the host must have read them itself, and one against the delivery outweighs one for it.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use waybill_rules::answers::AnswerResult;
use waybill_rules::api;
use waybill_rules::job::delivery_key::partner_key;
use waybill_rules::job::evidence::{Acknowledged, Evidence};
use waybill_rules::job::facts::{FileFacts, Found, Listing};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, Status};
use waybill_store::answers::summaries::Standing;
use waybill_store::{AttemptEvent, LaterLooks, Timestamp};

use super::alert::Alert;
use super::evidence::evidence;
use super::trigger::Unconfirmed;
use crate::text::words::{at, bounded, period, quoted};

/// Most characters of the name of a partner's file.
const NAME: usize = 200;

#[derive(Debug, Clone, Default)]
pub struct PartnerSide {
    pub alert: Option<Alert>,
    pub answer: Option<PartnerAnswer>,
    /// Present if a reader reads the partner's answers. For the job of a set it covers all files.
    pub standing: Option<Standing>,
    pub seen_file: Option<SeenFile>,
    /// True if the file was observed after the outcome was recorded.
    pub seen_since: bool,
    pub awaited: Option<Awaited>,
    /// The unconfirmed triggers, if they are why the outcome is unknown.
    pub triggers: Option<Unconfirmed>,
    /// When the next check of the partner's server is due. `None` if nothing of the job can be at the partner.
    pub later_looks: Option<LaterLooks>,
    /// What is left to do once the file is settled as lost, if it cannot be retried then.
    pub after_loss: Option<String>,
}

/// What the partner said of a delivery; a later one outweighs an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AnswerKind {
    /// They have the file, and have not decided on all of it.
    Received,
    Accepted,
    /// They have accepted some of its rows, and not others.
    PartlyAccepted,
    /// They have accepted a file whose checksum is not that of ours.
    OtherContent,
    Duplicate,
    Refused,
}

/// A partner's answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PartnerAnswer {
    #[serde(rename = "says")]
    pub kind: AnswerKind,
    /// The partner's file that carries it.
    pub file: String,
    /// Why, in their words, where the contract's expression captures them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// True if only the destination plugin read the file in this way. `reason` then has the plugin's words.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_by_plugin: bool,
    /// When a host recorded it.
    pub seen_at: Timestamp,
    /// True if what is recorded of the job says otherwise.
    pub contradicts_the_record: bool,
}

/// What the newest recorded check found under the final name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeenFile {
    pub kind: SeenKind,
    pub seen_at: OffsetDateTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeenKind {
    /// Our file, as its checksum shows.
    Ours,
    /// A file of the same size, whose checksum is not known.
    OfOurSize,
    /// A file whose size was not shown, or a delivery that an API knows.
    Unmeasured,
    Another,
    Nothing,
}

/// An acknowledgment that was agreed and has not been recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Awaited {
    pub until: OffsetDateTime,
    pub within: Duration,
    /// True if the agreed period has passed.
    pub over: bool,
}

impl PartnerSide {
    /// True if the partner has accepted only a part of the job's file, or of its set, and has not refused this file.
    pub fn is_partly_accepted(&self) -> bool {
        match self.answer.as_ref().map(|answer| answer.kind) {
            Some(AnswerKind::PartlyAccepted) => true,
            Some(kind) if kind.is_against() => false,
            _ => self.standing.as_ref().is_some_and(|standing| standing.result == Some(AnswerResult::PartlyAccepted)),
        }
    }
}

impl AnswerKind {
    /// A verb phrase that follows "the partner" or "you".
    pub const fn verb(self) -> &'static str {
        match self {
            Self::Received => "received it",
            Self::Accepted => "accepted it",
            Self::PartlyAccepted => "accepted only part of it",
            Self::OtherContent => "accepted different content",
            Self::Duplicate => "reported it as a duplicate",
            Self::Refused => "refused it",
        }
    }

    /// True if it speaks against the delivery of the file as a whole.
    pub const fn is_against(self) -> bool {
        match self {
            Self::Received | Self::Accepted | Self::PartlyAccepted => false,
            Self::OtherContent | Self::Duplicate | Self::Refused => true,
        }
    }

    fn of(acknowledged: &Acknowledged, job: &Job) -> Option<Self> {
        let another = |named: &Option<String>, ours: &str| {
            named.as_deref().is_some_and(|named| !named.eq_ignore_ascii_case(ours))
        };
        let attempt = job.attempt.map_or_default(|attempt| attempt.simple().to_string());
        let for_attempt = acknowledged.attempt.as_ref().map(|attempt| attempt.replace('-', ""));
        if acknowledged
            .key
            .as_ref()
            .is_some_and(|key| *key != job.delivery_key && key != partner_key(&job.delivery_key))
            || another(&for_attempt, &attempt)
        {
            return None;
        }
        let sha256 = job.expected.as_ref().map_or_default(|file| file.sha256.to_string());
        match acknowledged.says.as_str() {
            "refused" => Some(Self::Refused),
            "duplicate" => Some(Self::Duplicate),
            "accepted" if another(&acknowledged.sha256, &sha256) => Some(Self::OtherContent),
            "accepted" => Some(Self::Accepted),
            "received" => Some(Self::Received),
            "partly_accepted" => Some(Self::PartlyAccepted),
            _ => None,
        }
    }

    pub(super) const fn contradicts(self, status: Status) -> bool {
        match status {
            Status::Completed => self.is_against(),
            Status::Failed => !matches!(self, Self::Refused),
            Status::Queued
            | Status::Running
            | Status::Delivering
            | Status::Canceled
            | Status::Rejected
            | Status::Stopped
            | Status::OutcomeUnknown => false,
        }
    }
}

impl PartnerAnswer {
    /// The acknowledgment of the job's current attempt that weighs most, as it was first recorded.
    pub fn of(job: &Job, events: &[AttemptEvent]) -> Option<Self> {
        let mut weightiest: Option<Self> = None;
        for event in events.iter().filter(|event| Some(event.attempt) == job.attempt) {
            let Some(evidence) = evidence(event) else { continue };
            for acknowledged in evidence.look().into_iter().flat_map(|receipt| &receipt.acknowledgments) {
                let Some(kind) = AnswerKind::of(acknowledged, job) else { continue };
                let remarks = acknowledged.read_by_plugin();
                // Of two acknowledgments that say the same, the one that the host read itself weighs more.
                if weightiest
                    .as_ref()
                    .is_none_or(|answer| (kind, remarks.is_none()) > (answer.kind, !answer.read_by_plugin))
                {
                    let reason = remarks.or(acknowledged.reason.as_deref()).filter(|reason| !reason.is_empty());
                    weightiest = Some(Self {
                        kind,
                        file: bounded(&acknowledged.name, NAME),
                        reason: reason.map(|reason| quoted(reason, NAME)),
                        read_by_plugin: remarks.is_some(),
                        seen_at: Timestamp(event.recorded_at),
                        contradicts_the_record: kind.contradicts(job.status),
                    });
                }
            }
        }
        weightiest
    }

    /// Like [`Self::of`], but also considers the answers that a reader has read (`standing`). Those are newer than the
    /// events, which get them only at the next check.
    pub(crate) fn with_standing(job: &Job, events: &[AttemptEvent], standing: Option<&Standing>) -> Option<Self> {
        let read = standing.and_then(|standing| {
            let kind = match standing.result? {
                AnswerResult::Received => AnswerKind::Received,
                AnswerResult::Accepted => AnswerKind::Accepted,
                AnswerResult::PartlyAccepted => AnswerKind::PartlyAccepted,
                AnswerResult::Refused => AnswerKind::Refused,
            };
            Some(Self {
                kind,
                file: bounded(standing.answer.as_deref()?, NAME),
                reason: None,
                read_by_plugin: false,
                seen_at: standing.answered_at?,
                contradicts_the_record: kind.contradicts(job.status),
            })
        });
        // A refusal stays in the events, also when the partner has accepted rows since.
        let is_partly_accepted = read.as_ref().is_some_and(|read| read.kind == AnswerKind::PartlyAccepted);
        let is_replaced = |recorded: &Self| {
            standing.is_some_and(|one| one.was_read_differently)
                && !recorded.read_by_plugin
                && recorded.kind != AnswerKind::Received
        };
        match Self::of(job, events).filter(|recorded| !is_replaced(recorded)) {
            Some(recorded) if recorded.kind == AnswerKind::Refused && is_partly_accepted => read,
            Some(recorded) if recorded.kind.is_against() => Some(recorded),
            recorded => read.or(recorded),
        }
    }

    /// The acknowledgment's file, time and reason, in parentheses.
    pub fn source(&self) -> String {
        let reason = match (&self.reason, self.read_by_plugin) {
            (Some(reason), true) => format!("; according to the plugin: {reason}"),
            (None, true) => "; according to the plugin".to_owned(),
            (Some(reason), false) => format!("; their message: {reason}"),
            (None, false) => String::new(),
        };
        format!("(answer {}, seen {}{reason})", self.file, self.seen_at)
    }

    /// A short form for a table: what the partner said, and whether the recorded outcome says otherwise.
    pub fn in_few_words(&self) -> String {
        let against = if self.contradicts_the_record { ", which contradicts the recorded outcome" } else { "" };
        format!("{} {}{against}", self.kind.verb(), self.source())
    }
}

impl SeenFile {
    /// The file that the newest check in `events` found under the expected name. A later publish makes that finding
    /// obsolete.
    pub fn of<'a>(expected: &FileFacts, events: impl IntoIterator<Item = &'a AttemptEvent>) -> Option<Self> {
        let (mut newest, mut got_an_error) = (None, false);
        for event in events {
            if event.kind == EventKind::PublishIntended {
                (newest, got_an_error) = (None, false);
            }
            let evidence = evidence(event);
            got_an_error |= api::commit_got_an_error(evidence.as_slice());
            // The bytes of a failed import stay under the upload's own id, where they do not obstruct a retry.
            let is_leftover = |look: &Listing| {
                let has_own_id = matches!(&look.found, Found::Present(entry) if entry.name != look.at);
                got_an_error && has_own_id && api::shows_only_a_size(look)
            };
            let seen = evidence.as_ref().and_then(look).filter(|look| !is_leftover(look));
            let kind = seen.and_then(|look| seen_kind(expected, look));
            newest = kind.map(|kind| Self { kind, seen_at: event.recorded_at }).or(newest);
        }
        newest
    }

    /// True if a file that may be ours was seen.
    pub const fn may_be_ours(self) -> bool {
        match self.kind {
            SeenKind::Ours | SeenKind::OfOurSize | SeenKind::Unmeasured => true,
            SeenKind::Another | SeenKind::Nothing => false,
        }
    }

    /// Says what a replacement would do while the final name has this file, which may be the original's.
    pub fn in_the_way(self) -> String {
        let can = if matches!(self.kind, SeenKind::OfOurSize | SeenKind::Unmeasured) { "may" } else { "can" };
        format!(
            "{} Have the partner delete it first, with its trigger and checksum files, or this delivery {can} never be \
             sent again.",
            self.sentence()
        )
    }

    /// A sentence that suits both operators and partners.
    pub fn sentence(self) -> String {
        let file = match self.kind {
            SeenKind::Ours => "had our file",
            SeenKind::OfOurSize => "had a file with the same name and size",
            SeenKind::Unmeasured => "listed a possible match of unknown size",
            SeenKind::Another => "had a different file with the same name",
            SeenKind::Nothing => "showed no file with that name",
        };
        format!("When we checked at {}, the server {file}.", at(self.seen_at))
    }
}

impl Awaited {
    /// Computes until when an acknowledgment is awaited, counted from the first record of the delivery's outcome.
    pub fn of(job: &Job, events: &[AttemptEvent], within: Option<Duration>, now: OffsetDateTime) -> Option<Self> {
        let awaits = job.publish_intended_at.is_some()
            && matches!(job.status, Status::Completed | Status::OutcomeUnknown)
            && PartnerAnswer::of(job, events).is_none();
        let within = within.filter(|_| awaits)?;
        let ended = events.iter().find(|event| {
            Some(event.attempt) == job.attempt
                && matches!(event.kind, EventKind::Finished | EventKind::ResolvedByRecovery | EventKind::Reconciled)
        })?;
        let until = ended.recorded_at.checked_add(within.try_into().ok()?)?;
        Some(Self { until, within, over: until < now })
    }

    /// The wait for the first answer that a reader reads.
    pub(super) fn of_standing(standing: &Standing) -> Option<Self> {
        let until = standing.awaited_until.filter(|_| standing.result.is_none())?.0;
        Some(Self { until, within: Duration::from_secs(standing.period_seconds?), over: standing.is_overdue })
    }

    pub fn sentence(self) -> String {
        if self.over {
            format!("The partner did not answer within the agreed {}, by {}.", period(self.within), at(self.until))
        } else {
            format!("The partner has until {} to answer.", at(self.until))
        }
    }
}

const fn look(evidence: &Evidence) -> Option<&Listing> {
    match evidence {
        Evidence::Baseline { look, .. } => Some(look),
        Evidence::Receipt(receipt) | Evidence::Observation(receipt) => receipt.look.as_ref(),
        Evidence::Publish { .. } | Evidence::RemovalIntended { .. } | Evidence::RemovalAnswered { .. } => None,
    }
}

fn seen_kind(expected: &FileFacts, look: &Listing) -> Option<SeenKind> {
    if look.at != expected.name {
        return None;
    }
    match (&look.found, look.sha256) {
        (Found::Absent, _) => Some(SeenKind::Nothing),
        (Found::Present(_), Some(sha256)) if sha256 == expected.sha256 => Some(SeenKind::Ours),
        (Found::Present(entry), None) if entry.bytes.is_none() => Some(SeenKind::Unmeasured),
        (Found::Present(entry), None) if entry.bytes == Some(expected.bytes) => Some(SeenKind::OfOurSize),
        (Found::Present(_), _) => Some(SeenKind::Another),
        (Found::NotVisible { .. } | Found::Unknown { .. }, _) => None,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, json};
    use uuid::Uuid;

    use super::*;
    use crate::explain::status_text::tests::job;

    /// An event of the current attempt of [`job`].
    pub fn event(id: i64, kind: EventKind, detail: Value) -> AttemptEvent {
        AttemptEvent {
            id,
            attempt: Uuid::from_u128(5),
            kind,
            version: None,
            worker: None,
            observed_by: None,
            detail: Some(detail),
            recorded_at: OffsetDateTime::UNIX_EPOCH,
        }
    }

    fn answer(id: i64, acknowledgment: &Value) -> AttemptEvent {
        let observation = json!({ "evidence": "observation", "acknowledgments": [acknowledgment] });
        event(id, EventKind::DeliveryEvidence, observation)
    }

    fn looked(id: i64, found: &str) -> AttemptEvent {
        let look =
            json!({ "at": "FILE", "found": found, "name": "FILE", "kind": "file", "bytes": 9, "modified": null });
        event(id, EventKind::DeliveryEvidence, json!({ "evidence": "observation", "look": look }))
    }

    #[test]
    fn rec_04_what_is_said_against_a_delivery_weighs_more_and_what_is_of_another_one_nothing() {
        let job = job(Status::Completed, None, true, true);
        let kind = |events: &[AttemptEvent]| {
            PartnerAnswer::of(&job, events).map(|answer| (answer.kind, answer.contradicts_the_record))
        };
        let accepted = answer(1, &json!({ "name": "a.ack", "says": "accepted" }));
        let refused = answer(2, &json!({ "name": "b.ack", "says": "refused" }));
        assert_eq!(kind(std::slice::from_ref(&accepted)), Some((AnswerKind::Accepted, false)));
        assert_eq!(kind(&[accepted, refused.clone()]), Some((AnswerKind::Refused, true)));
        let other = json!({ "name": "c.ack", "says": "accepted", "sha256": "00".repeat(32) });
        assert_eq!(kind(&[answer(3, &other)]), Some((AnswerKind::OtherContent, true)));
        for named in [json!({ "key": "summer" }), json!({ "attempt": Uuid::from_u128(6) })] {
            let mut another = json!({ "name": "d.ack", "says": "refused" });
            another.as_object_mut().unwrap().extend(named.as_object().unwrap().clone());
            assert_eq!(kind(&[answer(4, &another)]), None, "{named}");
        }
        let earlier = AttemptEvent { attempt: Uuid::from_u128(7), ..refused };
        assert_eq!(kind(&[earlier]), None, "it is of an earlier attempt");
    }

    #[test]
    fn rpl_01_the_newest_check_counts_and_none_from_before_a_publish() {
        let file = job(Status::Completed, None, true, true).expected.unwrap();
        let seen = |events: &[AttemptEvent]| SeenFile::of(&file, events).map(|seen| seen.kind);
        let publish = event(2, EventKind::PublishIntended, json!({}));
        assert_eq!(seen(&[looked(1, "absent"), publish.clone()]), None);
        assert_eq!(seen(&[publish, looked(3, "present")]), Some(SeenKind::OfOurSize));
        assert_eq!(seen(&[looked(3, "present"), looked(4, "absent")]), Some(SeenKind::Nothing));
    }
}
