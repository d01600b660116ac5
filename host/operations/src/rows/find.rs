//! Finds rows by their key, label or another column, and reports the status of each.

use std::collections::{BTreeMap, HashMap};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::shown;
use waybill_store::answers::read::{self as answers, UnmatchedRecords, VerdictOfRow};
use waybill_store::rows::ledgers::{self, Ledger};
use waybill_store::rows::lists;
use waybill_store::rows::owed::{self, RowStanding};
use waybill_store::rows::search::{self, RowFacts};
use waybill_store::{self as store, Pool, Timestamp};

use super::history::{self, RowEvent};
use super::keys::{self, SPELLING};
use super::listed_row::RowOutcome;
use super::matching::{self, Candidate, Matches};
use super::story::{NextStep, Sources, StoryEntry, StoryKind};
use super::values;
use crate::actions::message::Message;
use crate::answers::standing::Standings;
use crate::error::OperationError;
use crate::explain::RowPlans;
use crate::text::row_words::{money, why_owed};
use crate::text::words;

/// One search describes at most this many rows.
const MOST_FOUND: usize = 25;

/// A row in one ledger.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FoundRow {
    /// The row's id in the ledger.
    #[serde(default)]
    pub id: Uuid,
    /// How it was found, such as `order_number=4711`. It is empty if it was found by its id.
    #[serde(default)]
    pub name: String,
    /// The values of its key, if it was found by that.
    pub key: Option<Vec<String>>,
    pub destination: Uuid,
    pub destination_name: String,
    pub query: String,
    pub row_key: Vec<String>,
    /// The query has another `row_key` now, or none, so this ledger filters out no rows.
    pub is_retired: bool,
    pub standing: Option<RowStanding>,
    /// The amount that it last had, such as `12.50 EUR`. Only the role downloader gets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub amount: Option<String>,
    /// The row's status, in words.
    pub sentence: String,
    /// Two deliveries had the same row, and nobody had asked for that. A corrected outcome can bring this to light.
    pub arrived_twice: bool,
    /// Its files, skips and resends. The oldest first.
    pub history: Vec<RowEvent>,
    /// The same together with approvals, answers, returns and all other decisions. The oldest first.
    #[serde(default)]
    pub story: Vec<StoryEntry>,
    /// Null if nothing more is going to happen.
    pub next_step: Option<NextStep>,
}

impl FoundRow {
    /// The jobs about whose rows it quotes a partner or a builder. Only the role downloader may see those texts.
    pub fn jobs_with_content(&self) -> impl Iterator<Item = Uuid> {
        let in_history = self.history.iter().filter(|event| event.has_content()).filter_map(|event| event.job);
        in_history.chain(self.story.iter().filter(|entry| entry.quoted.is_some()).filter_map(|entry| entry.job))
    }

    pub fn outcome(&self) -> RowOutcome {
        let last_file = self.history.iter().rev().find(|event| event.job.is_some());
        let refusal = self.story.iter().rfind(|entry| matches!(entry.kind, StoryKind::Refusal | StoryKind::Return));
        match RowOutcome::of(self.standing.unwrap_or(RowStanding::NotOnRecord), last_file.and_then(|one| one.verdict)) {
            _ if self.arrived_twice => RowOutcome::DeliveredTwice,
            _ if self.history.iter().any(|event| event.unmatched.is_some()) => RowOutcome::NeedsDecision,
            RowOutcome::Refused if refusal.is_some_and(|entry| entry.kind == StoryKind::Return) => RowOutcome::Returned,
            other => other,
        }
    }

    pub fn remove_content(&mut self) {
        self.amount = None;
        self.history.iter_mut().for_each(RowEvent::remove_content);
        for entry in &mut self.story {
            (entry.quoted, entry.reason_code) = (None, None);
        }
    }
}

pub struct RowSearch<'a> {
    pub tenant: Uuid,
    pub destination: Option<Uuid>,
    pub query: Option<&'a str>,
    /// The values of a key, a label, or a value of a column in `find_by`.
    pub words: &'a [String],
    /// Only this row is wanted, whether or not the words find it.
    pub id: Option<Uuid>,
}

/// Finds at least one row, and counts those that match but are not described. A row that has never been in a file has
/// an empty history.
pub async fn find(pool: &Pool, wanted: &RowSearch<'_>) -> Result<(Vec<FoundRow>, u64), OperationError> {
    let mut all = ledgers::of_tenant(pool, TenantId(wanted.tenant), wanted.destination).await?;
    all.retain(|ledger| wanted.query.is_none_or(|query| ledger.query == query));
    let mut matches = matching::of_words(pool, &all, wanted.words).await?;
    let mut candidates = std::mem::take(&mut matches.rows);
    if let Some(id) = wanted.id {
        candidates.retain(|one| one.id == id);
        let entry = search::by_ledger(pool, &[id]).await?.pop().filter(|_| candidates.is_empty());
        let ledger = entry.and_then(|entry| all.iter().find(|ledger| ledger.id == entry.ledger));
        candidates.extend(ledger.map(|ledger| Candidate { ledger, id, name: String::new(), key: None }));
    }
    candidates.sort_by_key(|one| one.ledger.is_retired);
    let further = candidates.len().saturating_sub(MOST_FOUND) as u64;
    let mut found = Vec::new();
    for candidate in candidates.into_iter().take(MOST_FOUND) {
        found.extend(Box::pin(describe(pool, candidate)).await?);
    }
    if found.is_empty() {
        return Err(not_found(pool, &all, &matches).await?);
    }
    Ok((found, further))
}

/// `None` if the ledger no longer has the row.
async fn describe(pool: &Pool, row: Candidate<'_>) -> Result<Option<FoundRow>, OperationError> {
    let Candidate { ledger, id, name, key } = row;
    let facts = search::facts(pool, id).await?;
    let Some(now) = owed::look_up(pool, &[id]).await?.pop().filter(|_| facts.ledger.is_some()) else { return Ok(None) };
    let entries = ledgers::entries(pool, &[id]).await?;
    let (mut history, arrived_twice) = (history::events(&entries), history::has_arrived_twice(&entries));
    let jobs: Vec<_> = history.iter().filter_map(|event| event.job).collect();
    let (unmatched, mut verdicts) = (UnmatchedRecords::read(pool, &jobs, &[id]).await?, HashMap::new());
    for job in jobs.iter().copied() {
        let verdict = answers::verdict_of_row(pool, JobId(job), id).await?;
        let is_return = facts.findings.iter().any(|one| one.job == job && one.is_return);
        let unmatched = unmatched.about(JobId(job), id).cloned();
        verdicts.insert(job, VerdictOfRow { unmatched, is_return, ..verdict });
    }
    let sources = Sources {
        standing: now.standing,
        job: now.job,
        carrier: entries.iter().flat_map(|entry| &entry.carriers).find(|one| Some(one.job) == now.job),
        facts: &facts,
        history: &history,
        verdicts: &verdicts,
        standings: &Standings::read(pool, &jobs).await?,
        decisions: &store::decisions::about(pool, &jobs).await?,
    };
    let plans = match sources.job_to_decide_at() {
        Some(job) => Box::pin(RowPlans::read(pool, JobId(job), id)).await?,
        None => None,
    };
    let (story, next_step) = (sources.story(), sources.next_step(plans.as_ref()).filter(|_| !ledger.is_retired));
    let destination_name = store::destination_state(pool, ledger.destination).await?.map_or_default(|one| one.name);
    let with = if key.is_some() { "" } else { "with " };
    let subject = if name.is_empty() {
        format!("This row for {destination_name}")
    } else {
        format!("The row {with}{name} for {destination_name}")
    };
    let mut sentence = history::summary(&subject, &history, &verdicts, now.standing, arrived_twice)
        .unwrap_or_else(|| unsent(&subject, &facts));
    if let Some(owed) = facts.owed.as_ref().filter(|owed| owed.why.needs_person() && !history.is_empty()) {
        sentence = format!("{sentence} It is now {}.", why_owed(owed.why));
    }
    if ledger.is_retired {
        sentence += " This ledger is no longer in use, because the row_key, the source or the receiver has changed.";
    }
    history::add_verdicts(&mut history, &verdicts);
    let is_hidden = name.is_empty() && lists::hides_values(pool, ledger.destination).await?;
    let described = lists::describe(pool, &[id]).await?.pop().filter(|row| !is_hidden || values::needs_naming(row));
    let amount = described.and_then(|row| Some(money(&row.amount?, &row.currency?)));
    Ok(Some(FoundRow {
        id,
        name,
        key,
        destination: ledger.destination,
        destination_name,
        query: ledger.query.clone(),
        row_key: ledger.row_key.clone(),
        is_retired: ledger.is_retired,
        standing: Some(now.standing),
        amount,
        // It quotes keys, names and reasons, and has no command.
        sentence: shown::literal(&sentence),
        arrived_twice,
        history,
        story,
        next_step,
    }))
}

fn unsent(subject: &str, facts: &RowFacts) -> String {
    let why = match &facts.owed {
        Some(owed) => format!("It is owed, and {}.", why_owed(owed.why)),
        None if facts.is_withdrawn => "It has left the query, and is sent if it comes back.".to_owned(),
        None => "It is owed, and goes into the next file if the query returns it.".to_owned(),
    };
    format!("{subject} has not been sent yet. {why}")
}

/// Says what a search can find, and since when.
pub(super) async fn not_found(
    pool: &Pool,
    ledgers: &[Ledger],
    matches: &Matches<'_>,
) -> Result<OperationError, OperationError> {
    if ledgers.is_empty() {
        let text = "No matching query has a row_key, so there is no ledger to search.";
        return Ok(OperationError::not_found("NoRowKey", Message::new(text)));
    }
    let suggestion = keys::suggestion(pool, ledgers, matches.typed_key.as_slice()).await?;
    let row_keys: HashMap<_, _> = ledgers.iter().map(|ledger| (ledger.id, ledger.row_key.join(" and "))).collect();
    // Of several ledgers with the same column, the latest start counts, because all of them can find rows since then.
    let mut starts = BTreeMap::<_, Option<Timestamp>>::new();
    for one in &matches.columns {
        let name = one.column.as_ref().or(row_keys.get(&one.ledger));
        let start = starts.entry((one.column.is_some(), name)).or_default();
        *start = (*start).max(one.since);
    }
    let listed = starts.iter().filter_map(|((_, name), since)| {
        let since =
            since.map_or_else(|| "from the next file on".to_owned(), |since| format!("since {}", words::at(since.0)));
        Some(format!("{} ({since})", words::bounded((*name)?, 100)))
    });
    let advice = match (matches.typed_key.is_some(), starts.keys().any(|(is_other, _)| *is_other)) {
        (false, _) => "Give one value for each column of the key.".to_owned(),
        (true, true) => format!(
            "{SPELLING} A value of another column may have any case, but must be whole. A balance makes older rows findable by those."
        ),
        (true, false) => format!("{SPELLING} To find rows by another column, list it under the query's `find_by`."),
    };
    let text = format!(
        "The ledger has no such row.{suggestion} Rows can be found by {}. {advice}",
        keys::some_of(listed.collect::<Vec<_>>().into_iter())
    );
    Ok(OperationError::not_found("NoSuchRow", Message::new(text)))
}
