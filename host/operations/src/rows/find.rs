//! Which file carried a row, and when.

use std::collections::{BTreeSet, HashMap};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::answers::identifiers::with_hyphens;
use waybill_rules::answers::mentions::MENTIONED;
use waybill_rules::rows::SendRule;
use waybill_source::{RowLabel, RowSecret};
use waybill_store::answers::read::{self as answers, UnmatchedRecord, UnmatchedRecords, VerdictOfRow};
use waybill_store::rows::labels::rows_with_label;
use waybill_store::rows::records::{self, Carrier, Fate, Record, RowDecision, RowEntry};
use waybill_store::{self as store, Pool, Timestamp};

use super::keys::{self, SPELLING};
use crate::error::OperationError;
use crate::message::Message;
use crate::words::{self, counted};

/// A row in one record.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FoundRow {
    pub destination: Uuid,
    pub destination_name: String,
    pub query: String,
    pub row_key: Vec<String>,
    /// The query has another `row_key` now, or none, so this record withholds nothing.
    pub is_retired: bool,
    /// How the row stands, in words.
    pub sentence: String,
    /// Two deliveries had the same row, and nobody had asked for that. A corrected outcome can bring this to light.
    pub arrived_twice: bool,
    /// The oldest first.
    pub history: Vec<RowEvent>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RowEvent {
    pub state: RowState,
    /// When the file left, when the row was put into a file that has not left, or when the person decided.
    pub at: Timestamp,
    pub job: Option<Uuid>,
    pub delivery_key: Option<String>,
    pub file: Option<String>,
    /// The person who skipped or released the row.
    pub by: Option<String>,
    pub reason: Option<String>,
    /// What the partner has answered about the row in this file, and their word for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<AnswerResult>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partner_code: Option<String>,
    /// That word is a notice: it refuses nothing, but asks a person to look at the row.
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
    /// True if it has words out of an answer, which only the role downloader may see.
    pub fn has_content(&self) -> bool {
        self.partner_reason.is_some() || self.unmatched_in_words().is_some()
    }

    pub fn remove_content(&mut self) {
        self.partner_reason = None;
        if let Some(record) = &mut self.unmatched {
            (record.quoted, record.reason) = (None, None);
        }
    }

    /// What the unmatched record quotes and says, while that is kept.
    pub fn unmatched_in_words(&self) -> Option<String> {
        let record = self.unmatched.as_ref()?;
        let quoted = record.quoted.as_ref().filter(|quoted| !quoted.is_empty()).map(|quoted| quoted.join(", "));
        let said = quoted.into_iter().chain(record.reason.clone()).reduce(|id, reason| format!("{id}: {reason}"))?;
        let code = record.code.as_ref().map(|code| format!(" ({code})")).unwrap_or_default();
        Some(words::bounded(&format!("The unmatched record{code} quotes {said}"), 800))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RowState {
    Delivered,
    /// Its file may have arrived.
    Unknown,
    /// Its file has not left yet, or is leaving.
    Waiting,
    /// Its file did not arrive, so the row is free for another.
    Returned,
    Skipped,
    Released,
}

/// Looks in each record of the tenant whose key has as many columns as there are `words`, and for rows with these
/// words as their label. It finds at least one row.
pub async fn find(
    pool: &Pool,
    tenant: Uuid,
    destination: Option<Uuid>,
    query: Option<&str>,
    words: &[String],
) -> Result<Vec<FoundRow>, OperationError> {
    let mut all = records::of_tenant(pool, tenant, destination).await?;
    all.retain(|record| query.is_none_or(|query| record.query == query));
    let mut fitting: Vec<_> = all.iter().filter_map(|one| Some((one, keys::typed(&one.row_key, words)?))).collect();
    // A bank quotes a UUID without its hyphens.
    let whole: Vec<_> = words.iter().map(|word| with_hyphens(word).unwrap_or_else(|| word.clone())).collect();
    if whole != words {
        fitting.extend(all.iter().filter_map(|one| Some((one, keys::typed(&one.row_key, &whole)?))));
    }
    let mut wanted = Vec::new();
    for (record, key) in &fitting {
        let values: Vec<_> =
            record.row_key.iter().zip(key).map(|(column, value)| format!("{column}={value}")).collect();
        let digests = keys::digests(record, std::slice::from_ref(key));
        wanted.extend(digests.into_iter().map(|digest| (*record, values.join(", "), digest)));
    }
    let label = words.join(" ");
    for record in &all {
        for digest in rows_with_label(pool, RowLabel::Word(&label).digest(&RowSecret::new(&record.secret.0))).await? {
            if wanted.iter().all(|(_, _, known)| *known != digest) {
                wanted.push((record, format!("that had the label {label} in one of its files"), digest));
            }
        }
    }
    let digests: Vec<_> = wanted.iter().map(|(_, _, digest)| *digest).collect();
    let entries = if digests.is_empty() { Vec::new() } else { records::entries(pool, &digests).await? };
    let destinations = if entries.is_empty() { Vec::new() } else { store::destinations_of(pool, tenant).await? };
    let mut found = Vec::new();
    for (record, named, digest) in wanted {
        let name = destinations.iter().find(|one| one.id == record.destination).map_or("", |one| &one.name);
        let own: Vec<_> = entries.iter().filter(|entry| entry.key == digest).collect();
        let mut verdicts = HashMap::new();
        let jobs: Vec<_> = own.iter().flat_map(|entry| &entry.carriers).map(|carrier| carrier.job).collect();
        let unmatched = UnmatchedRecords::read(pool, &jobs, &[digest]).await?;
        for job in jobs {
            let verdict = answers::verdict_of_row(pool, job, digest).await?;
            verdicts.insert(job, VerdictOfRow { unmatched: unmatched.about(job, digest).cloned(), ..verdict });
        }
        found.extend(told(record, name, &named, &own, &verdicts));
    }
    found.sort_by_key(|row| row.is_retired);
    if found.is_empty()
        && !digests.is_empty()
        && store::rows::decisions::unknown(pool, &digests).await?.len() < digests.len()
    {
        let text = "The row has not been in any file yet. Either it is owed, and `waybill row owed` says why, or it has \
             left the query, and is sent if it comes back.";
        return Err(OperationError::not_found("NoSuchRow", Message::new(text)));
    }
    if found.is_empty() { Err(not_found(&all, !fitting.is_empty())) } else { Ok(found) }
}

fn not_found(records: &[Record], has_fitted: bool) -> OperationError {
    let row_keys: BTreeSet<_> = records.iter().map(|record| format!("({})", record.row_key.join(", "))).collect();
    let row_keys = words::bounded(&Vec::from_iter(row_keys).join(" or "), 300);
    let (code, text) = if records.is_empty() {
        ("NoRowKey", "No matching query has a row_key, so there is no ledger to search.".to_owned())
    } else if has_fitted {
        let text = format!(
            "The ledger has no such row. {SPELLING} The key columns are {row_keys}. The ledger does not include purged \
             rows, or rows sent before the query had a row_key."
        );
        ("NoSuchRow", text)
    } else {
        ("NoSuchRow", format!("The ledger has no such row. Give one value for each column of the key: {row_keys}."))
    };
    OperationError::not_found(code, Message::new(text))
}

fn told(
    record: &Record,
    destination_name: &str,
    named: &str,
    entries: &[&RowEntry],
    verdicts: &HashMap<Uuid, VerdictOfRow>,
) -> Option<FoundRow> {
    let mut history = Vec::new();
    let mut releases = BTreeSet::new();
    for entry in entries {
        history.extend(entry.carriers.iter().map(carried));
        history.extend(entry.skip.iter().map(|skip| decided(RowState::Skipped, skip)));
        let release = entry.release.iter().filter(|release| releases.insert(release.batch));
        history.extend(release.map(|release| decided(RowState::Released, release)));
    }
    history.sort_by_key(|event| event.at);
    let last_of = |states: &[RowState]| history.iter().rposition(|event| states.contains(&event.state));
    // The answer is the last file that has arrived, and then whatever has happened since.
    let main = last_of(&[RowState::Delivered])
        .or_else(|| last_of(&[RowState::Unknown, RowState::Waiting, RowState::Skipped]))
        .or_else(|| last_of(&[RowState::Returned]))?;
    let (answer, latest) = (history.get(main)?, history.last()?);
    let mut sentences = vec![format!(
        "The row {named} for {destination_name} {} ({}).",
        answer.sentence.trim_start_matches("It ").trim_end_matches('.'),
        words::at(answer.at.0)
    )];
    let deliveries = history.iter().filter(|event| event.state == RowState::Delivered).count();
    let arrived_twice = has_arrived_twice(entries);
    sentences.extend(answer.job.and_then(|job| verdict_in_words(verdicts.get(&job)?)));
    if arrived_twice {
        sentences.push("It was unintentionally delivered twice. Tell the partner.".to_owned());
    } else if deliveries > 1 {
        sentences.push(format!("It was delivered {} in all.", counted(deliveries as u64, "time")));
    }
    sentences.extend((main + 1 < history.len()).then(|| format!("Since then: {}", latest.sentence)));
    sentences.extend(record.is_retired.then(|| {
        "This ledger is no longer in use, because the row_key, the source or the receiver has changed.".to_owned()
    }));
    for event in &mut history {
        let Some(verdict) = event.job.and_then(|job| verdicts.get(&job)) else { continue };
        event.sentence.extend(verdict_in_words(verdict).map(|words| format!(" {words}")));
        event.has_notice = verdict.has_notice;
        event.unmatched.clone_from(&verdict.unmatched);
        (event.verdict, event.partner_code, event.partner_reason) =
            (verdict.result, verdict.code.clone(), verdict.reason.clone());
    }
    Some(FoundRow {
        destination: record.destination,
        destination_name: destination_name.to_owned(),
        query: record.query.clone(),
        row_key: record.row_key.clone(),
        is_retired: record.is_retired,
        sentence: sentences.join(" "),
        arrived_twice,
        history,
    })
}

fn verdict_in_words(verdict: &VerdictOfRow) -> Option<String> {
    if verdict.code.as_deref() == Some(MENTIONED) {
        let answer =
            verdict.unmatched.as_ref().map(|record| format!(" (answer {})", record.answer)).unwrap_or_default();
        return Some(format!(
            "It is undecided: the partner's answer mentions it, but the reader reported no result for it{answer}."
        ));
    }
    let doubt = verdict.unmatched.as_ref().map(|record| {
        let what = if record.is_possible_return { "A possible return" } else { "An unmatched record about it" };
        let name = words::bounded(&record.answer_name, 200);
        format!("{what} awaits a decision in {name} (answer {}).", record.answer)
    });
    result_in_words(verdict).into_iter().chain(doubt).reduce(|result, doubt| format!("{result} {doubt}"))
}

fn result_in_words(verdict: &VerdictOfRow) -> Option<String> {
    if let Some(silence) = verdict.silence.filter(|_| matches!(verdict.result, None | Some(AnswerResult::Received))) {
        return Some(crate::standing::silence_in_words(silence, "it"));
    }
    let says = match verdict.result? {
        _ if verdict.is_disputed => "has both refused and accepted it",
        AnswerResult::Accepted if verdict.has_notice => "accepted it with a notice",
        AnswerResult::Received if verdict.has_notice => "has not decided on it, and has sent a notice",
        AnswerResult::Received | AnswerResult::PartlyAccepted => {
            "has the file, but has not accepted or refused this row"
        }
        AnswerResult::Accepted => "accepted it",
        AnswerResult::Refused => "refused it",
    };
    let code = verdict.code.as_ref().filter(|code| !code.is_empty() && says.strip_suffix(" it") != Some(code.as_str()));
    let code = code.map(|code| format!(" ({})", words::bounded(code, 100))).unwrap_or_default();
    Some(format!("The partner {says}{code}."))
}

/// A resend, a release, a new version and `send = "all"` repeat a row on purpose.
fn has_arrived_twice(entries: &[&RowEntry]) -> bool {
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

fn carried(carrier: &Carrier) -> RowEvent {
    let file = match &carrier.file {
        Some(name) => format!("the file {name} of the delivery “{}”", carrier.delivery_key),
        None => format!("the file of the delivery “{}”", carrier.delivery_key),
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

fn decided(state: RowState, decision: &RowDecision) -> RowEvent {
    let RowDecision { by, reason, at, .. } = decision;
    let sentence = if state == RowState::Skipped {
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
