//! The history of a row: the files that have contained it, and people's decisions to skip it or send it again.

use std::collections::{BTreeSet, HashMap};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::answers::mentions::MENTIONED;
use waybill_rules::rows::SendRule;
use waybill_store::Timestamp;
use waybill_store::answers::read::{UnmatchedRecord, VerdictOfRow};
use waybill_store::rows::ledgers::{Fate, JobWithRow, RowDecision, RowEntry};
use waybill_store::rows::owed::RowStanding;

use crate::text::titles;
use crate::text::words::{self, counted};

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RowEvent {
    pub state: RowState,
    /// When the file was sent, when the row was put into a file that is still unsent, or when the person decided.
    pub at: Timestamp,
    pub job: Option<Uuid>,
    pub delivery_key: Option<String>,
    pub file: Option<String>,
    /// The person who skipped the row, or marked it to be sent again.
    pub by: Option<String>,
    pub reason: Option<String>,
    /// What the partner has answered about the row in this file, and their code for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<AnswerResult>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partner_code: Option<String>,
    /// That answer is a notice: it refuses nothing, but asks a person to look at the row.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_notice: bool,
    /// Their reason. Only the role downloader gets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partner_reason: Option<String>,
    /// A record that may be about the row in this file, such as a possible return. `verdict` does not include it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unmatched: Option<UnmatchedRecord>,
    /// The event in words, without its time.
    pub sentence: String,
}

impl RowEvent {
    /// True if it has text from an answer, which only the role downloader may see.
    pub fn has_content(&self) -> bool {
        let is_quoted =
            |record: &UnmatchedRecord| record.reason.is_some() || record.quoted.iter().flatten().count() > 0;
        self.partner_reason.is_some() || self.unmatched.as_ref().is_some_and(is_quoted)
    }

    pub fn remove_content(&mut self) {
        self.partner_reason = None;
        if let Some(record) = &mut self.unmatched {
            (record.quoted, record.reason) = (None, None);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RowState {
    Delivered,
    /// Its file may have arrived.
    Unknown,
    /// Its file has not been sent yet, or is being sent.
    Waiting,
    /// Its file did not arrive, so the row is owed again.
    Returned,
    Skipped,
    Released,
}

/// The oldest first, and without the partner's answers.
pub(super) fn events(entries: &[RowEntry]) -> Vec<RowEvent> {
    let (mut history, mut releases) = (Vec::<RowEvent>::new(), BTreeSet::new());
    for entry in entries {
        let was_in_file = history.iter().any(|event| event.job.is_some());
        history.extend(entry.carriers.iter().map(carried));
        history.extend(entry.skip.iter().map(|skip| decided(RowState::Skipped, skip, was_in_file)));
        let release = entry.release.iter().filter(|release| releases.insert(release.batch));
        history.extend(release.map(|release| decided(RowState::Released, release, was_in_file)));
    }
    history.sort_by_key(|event| event.at);
    history
}

/// The row's status, in sentences that begin with `subject`. `None` if it has no history.
pub(super) fn summary(
    subject: &str,
    history: &[RowEvent],
    verdicts: &HashMap<Uuid, VerdictOfRow>,
    standing: RowStanding,
    arrived_twice: bool,
) -> Option<String> {
    let is_refused = |job: Uuid| verdicts.get(&job).is_some_and(|one| one.result == Some(AnswerResult::Refused));
    let last_of = |states: &[RowState]| history.iter().rposition(|event| states.contains(&event.state));
    // The answer is the last file that has arrived, and then whatever has happened since. A refused second copy of a
    // delivered row does not count.
    let is_kept = |event: &RowEvent| event.state == RowState::Delivered && !event.job.is_some_and(is_refused);
    let main = history
        .iter()
        .rposition(is_kept)
        .filter(|_| standing == RowStanding::Delivered)
        .or_else(|| last_of(&[RowState::Delivered]))
        .or_else(|| last_of(&[RowState::Unknown, RowState::Waiting, RowState::Skipped]))
        .or_else(|| last_of(&[RowState::Returned]))?;
    let (answer, latest) = (history.get(main)?, history.last()?);
    let what = answer.sentence.trim_start_matches("It ").trim_end_matches('.');
    let mut sentences = vec![format!("{subject} {what} ({}).", words::at(answer.at.0))];
    let deliveries = history.iter().filter(|event| event.state == RowState::Delivered).count();
    sentences.extend(answer.job.and_then(|job| verdict_in_words(verdicts.get(&job)?)));
    if arrived_twice {
        sentences.push("It was unintentionally delivered twice. Tell the partner.".to_owned());
    } else if deliveries > 1 {
        let refused =
            history.iter().filter(|event| event.state == RowState::Delivered && event.job.is_some_and(is_refused));
        let refused = Some(refused.count())
            .filter(|files| *files > 0)
            .map(|files| format!(", and refused in {files} of those files"));
        sentences.push(format!(
            "It was delivered {} in all{}.",
            counted(deliveries as u64, "time"),
            refused.unwrap_or_default()
        ));
    }
    sentences.extend((main + 1 < history.len()).then(|| format!("Since then: {}", latest.sentence)));
    Some(sentences.join(" "))
}

pub(super) fn add_verdicts(history: &mut [RowEvent], verdicts: &HashMap<Uuid, VerdictOfRow>) {
    for event in history {
        let Some(verdict) = event.job.and_then(|job| verdicts.get(&job)) else { continue };
        event.sentence.extend(verdict_in_words(verdict).map(|words| format!(" {words}")));
        event.has_notice = verdict.has_notice;
        event.unmatched.clone_from(&verdict.unmatched);
        (event.verdict, event.partner_code, event.partner_reason) =
            (verdict.result, verdict.code.clone(), verdict.reason.clone());
    }
}

fn verdict_in_words(verdict: &VerdictOfRow) -> Option<String> {
    if verdict.code.as_deref() == Some(MENTIONED) {
        let text = "It is undecided: the partner's answer mentions it, but the reader reported no result for it.";
        return Some(text.to_owned());
    }
    result_in_words(verdict)
        .into_iter()
        .chain(doubt_in_words(verdict))
        .reduce(|result, doubt| format!("{result} {doubt}"))
}

pub(super) fn doubt_in_words(verdict: &VerdictOfRow) -> Option<String> {
    let record = verdict.unmatched.as_ref()?;
    let what = if record.is_possible_return { "A possible return" } else { "An unmatched record about it" };
    let name = words::bounded(&record.answer_name, 200);
    Some(format!("{what} awaits a decision in {name}."))
}

pub(super) fn result_in_words(verdict: &VerdictOfRow) -> Option<String> {
    if let Some(silence) = verdict.silence.filter(|_| matches!(verdict.result, None | Some(AnswerResult::Received))) {
        return Some(crate::answers::standing::silence_in_words(silence, "it"));
    }
    let says = match verdict.result? {
        _ if verdict.is_disputed => "has both refused and accepted it",
        AnswerResult::Accepted if verdict.has_notice => "accepted it with a notice",
        AnswerResult::Received if verdict.has_notice => "has not decided on it, and has sent a notice",
        AnswerResult::Received | AnswerResult::PartlyAccepted => {
            "has the file, but has not accepted or refused this row"
        }
        AnswerResult::Accepted => "accepted it",
        AnswerResult::Refused if verdict.is_return => "returned it",
        AnswerResult::Refused => "refused it",
    };
    let code = verdict.code.as_ref().filter(|code| !code.is_empty() && says.strip_suffix(" it") != Some(code.as_str()));
    let code = code.map_or_default(|code| format!(" ({})", words::bounded(code, 100)));
    Some(format!("The partner {says}{code}."))
}

/// True if the row arrived twice by accident. A resend, a decision to send it again, a new version of the row and
/// `send = "all"` repeat it on purpose.
pub(super) fn has_arrived_twice(entries: &[RowEntry]) -> bool {
    let arrivals = entries.iter().filter_map(|entry| {
        Some((entry, entry.carriers.iter().find(|one| one.status == "Completed" && !one.is_resend)?))
    });
    arrivals.clone().zip(arrivals.skip(1)).any(|((earlier, first), (later, second))| {
        let is_same =
            later.send == SendRule::Once || (later.send == SendRule::Changes && later.digest == earlier.digest);
        let was_released = earlier.release.as_ref().is_some_and(|release| release.at < second.at);
        is_same && !was_released && first.delivery_key != second.delivery_key
    })
}

fn carried(carrier: &JobWithRow) -> RowEvent {
    let own_key = &carrier.delivery_key;
    let key = (!titles::is_generated(own_key)).then(|| format!(" of the delivery “{own_key}”"));
    let file = match (carrier.file.as_ref().filter(|name| !titles::has_generated_key(name, own_key)), key) {
        (Some(name), key) => format!("the file {name}{}", key.unwrap_or_default()),
        (None, Some(key)) => format!("the file{key}"),
        (None, None) => "a file".to_owned(),
    };
    let (state, sentence) = match (carrier.status.as_str(), carrier.fate) {
        _ if carrier.is_unconfirmed => {
            (RowState::Unknown, format!("It is unconfirmed: {file} has arrived, but the rest of its set has not."))
        }
        ("Completed", _) if carrier.is_resend => (RowState::Delivered, format!("It was resent in {file}.")),
        ("Completed", _) => (RowState::Delivered, format!("It was delivered in {file}.")),
        (_, Fate::Arrived | Fate::InDoubt) => {
            (RowState::Unknown, format!("It is in {file}, and it is not known whether that has arrived."))
        }
        ("Delivering", _) => (RowState::Waiting, format!("It is in {file}, which is being delivered.")),
        (_, Fate::Pending) => (RowState::Waiting, format!("It is in {file}, which has not been sent yet.")),
        (_, Fate::Returned) => {
            (RowState::Returned, format!("It was in {file}, but was not delivered, so a later file could include it."))
        }
    };
    RowEvent {
        state,
        at: carrier.at,
        job: Some(carrier.job),
        delivery_key: Some(carrier.delivery_key.clone()),
        file: carrier.file.clone(),
        by: None,
        reason: None,
        verdict: None,
        partner_code: None,
        has_notice: false,
        partner_reason: None,
        unmatched: None,
        sentence,
    }
}

fn decided(state: RowState, decision: &RowDecision, was_in_file: bool) -> RowEvent {
    let RowDecision { by, reason, at, .. } = decision;
    let sentence = if state == RowState::Skipped && was_in_file {
        format!("It was written off by {by}: “{reason}”.")
    } else if state == RowState::Skipped {
        format!("It was skipped by {by}, and so counts as sent or written off: “{reason}”.")
    } else {
        format!("It was marked for resending by {by}: “{reason}”.")
    };
    let (by, reason) = (Some(by.clone()), Some(reason.clone()));
    RowEvent {
        state,
        at: *at,
        job: None,
        delivery_key: None,
        file: None,
        by,
        reason,
        verdict: None,
        partner_code: None,
        has_notice: false,
        partner_reason: None,
        unmatched: None,
        sentence,
    }
}
