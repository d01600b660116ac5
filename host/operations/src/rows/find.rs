//! Finds rows by their key, label or another column, and reports the status of each.

use std::collections::{BTreeMap, HashMap};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::shown;
use waybill_source::{RowLabel, RowSecret};
use waybill_store::answers::read::{self as answers, UnmatchedRecords, VerdictOfRow};
use waybill_store::rows::owed::{self, RowStanding};
use waybill_store::rows::records::{self, Record};
use waybill_store::rows::search::{self, RowFacts, SearchColumn};
use waybill_store::{self as store, Pool, Timestamp};

use super::history::{self, RowEvent};
use super::keys::{self, Key, SPELLING};
use super::story::{NextStep, Sources, StoryEntry};
use crate::error::OperationError;
use crate::message::Message;
use crate::row_words::{money, why_owed};
use crate::standing::Standings;
use crate::words;

/// One search describes at most this many rows.
pub const MOST_FOUND: usize = 25;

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
    /// Its amount in its last file, such as `12.50 EUR`. Only the role downloader gets it.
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

    pub fn remove_content(&mut self) {
        self.amount = None;
        self.history.iter_mut().for_each(RowEvent::remove_content);
        for entry in &mut self.story {
            (entry.quoted, entry.reason_code) = (None, None);
        }
    }
}

/// A row that a search may mean.
struct Candidate<'a> {
    record: &'a Record,
    id: Uuid,
    name: String,
    key: Option<Key>,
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

/// Finds at least one row. A row that has never been in a file has an empty history.
pub async fn find(pool: &Pool, wanted: &RowSearch<'_>) -> Result<Vec<FoundRow>, OperationError> {
    let mut all = records::of_tenant(pool, TenantId(wanted.tenant), wanted.destination).await?;
    all.retain(|record| wanted.query.is_none_or(|query| record.query == query));
    let columns = search::columns(pool, &all.iter().map(|record| record.id).collect::<Vec<_>>()).await?;
    let mut candidates = by_key(pool, &all, wanted.words).await?;
    let typed: Vec<_> = candidates.iter().filter_map(|one| one.key.clone()).take(1).collect();
    let ids: Vec<_> = candidates.iter().map(|one| one.id).collect();
    let known = keys::known(pool, &ids).await?;
    candidates.retain(|one| known.contains(&one.id));
    for other in by_other_names(pool, &all, &columns, &wanted.words.join(" ")).await? {
        if candidates.iter().all(|known| known.id != other.id) {
            candidates.push(other);
        }
    }
    if let Some(id) = wanted.id {
        candidates.retain(|one| one.id == id);
        let ledger = search::by_ledger(pool, &[id]).await?.pop().filter(|_| candidates.is_empty());
        let record = ledger.and_then(|ledger| all.iter().find(|record| record.id == ledger.record));
        candidates.extend(record.map(|record| Candidate { record, id, name: String::new(), key: None }));
    }
    candidates.sort_by_key(|one| one.record.is_retired);
    let mut found = Vec::new();
    for candidate in candidates.into_iter().take(MOST_FOUND) {
        found.extend(Box::pin(describe(pool, candidate)).await?);
    }
    if found.is_empty() {
        return Err(not_found(&all, &columns, !typed.is_empty(), &keys::suggestion(pool, &all, &typed).await?));
    }
    Ok(found)
}

async fn by_key<'a>(
    pool: &Pool,
    records: &'a [Record],
    words: &[String],
) -> Result<Vec<Candidate<'a>>, OperationError> {
    let mut candidates = Vec::new();
    for record in records {
        for (key, id) in keys::resolve(pool, record, Vec::from_iter(keys::typed(&record.row_key, words))).await? {
            let values: Vec<_> =
                record.row_key.iter().zip(&key).map(|(column, value)| format!("{column}={value}")).collect();
            candidates.push(Candidate { record, id, name: values.join(", "), key: Some(key) });
        }
    }
    Ok(candidates)
}

/// The rows that have this text as a label, or in a column of `find_by`.
async fn by_other_names<'a>(
    pool: &Pool,
    records: &'a [Record],
    columns: &[SearchColumn],
    text: &str,
) -> Result<Vec<Candidate<'a>>, OperationError> {
    let (mut terms, mut labels) = (HashMap::new(), HashMap::new());
    let secrets: HashMap<_, _> = records.iter().map(|one| (one.id, (one, RowSecret::new(&one.secret.0)))).collect();
    for SearchColumn { record, column, .. } in columns {
        let Some((record, secret)) = secrets.get(record) else { continue };
        let Some(column) = column else {
            labels.insert(RowLabel::Word(text).digest(secret), (*record, format!("label {text}")));
            continue;
        };
        let value = text.strip_prefix(column.as_str()).and_then(|rest| rest.strip_prefix('=')).unwrap_or(text);
        terms.extend(secret.search_term(column, value).map(|term| (term, (*record, format!("{column}={value}")))));
    }
    let [of_terms, of_labels] = [&terms, &labels].map(|digests| digests.keys().copied().collect::<Vec<_>>());
    let found = search::rows_with(pool, &of_terms, &of_labels, 100).await?.into_iter().filter_map(|(digest, id)| {
        let (record, name) = terms.get(&digest).or(labels.get(&digest))?;
        Some(Candidate { record, id, name: name.clone(), key: None })
    });
    let mut found: Vec<_> = found.collect();
    found.sort_by_key(|one| (one.record.id, one.id));
    Ok(found)
}

/// `None` if the ledger no longer has the row.
async fn describe(pool: &Pool, row: Candidate<'_>) -> Result<Option<FoundRow>, OperationError> {
    let Candidate { record, id, name, key } = row;
    let facts = search::facts(pool, id).await?;
    let Some(now) = owed::look_up(pool, &[id]).await?.pop().filter(|_| facts.record.is_some()) else { return Ok(None) };
    let entries = records::entries(pool, &[id]).await?;
    let (mut history, arrived_twice) = (history::events(&entries), history::has_arrived_twice(&entries));
    let jobs: Vec<_> = history.iter().filter_map(|event| event.job).collect();
    let (unmatched, mut verdicts) = (UnmatchedRecords::read(pool, &jobs, &[id]).await?, HashMap::new());
    for job in jobs.iter().copied() {
        let verdict = answers::verdict_of_row(pool, JobId(job), id).await?;
        verdicts.insert(job, VerdictOfRow { unmatched: unmatched.about(JobId(job), id).cloned(), ..verdict });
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
    let (story, next_step) = (sources.story(), sources.next_step().filter(|_| !record.is_retired));
    let destination_name =
        store::destination_state(pool, record.destination).await?.map(|one| one.name).unwrap_or_default();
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
    if record.is_retired {
        sentence += " This ledger is no longer in use, because the row_key, the source or the receiver has changed.";
    }
    history::add_verdicts(&mut history, &verdicts);
    let amount = match jobs.last() {
        Some(job) => {
            search::amount_in_file(pool, JobId(*job), id).await?.map(|(amount, currency)| money(&amount, &currency))
        }
        None => None,
    };
    Ok(Some(FoundRow {
        id,
        name,
        key,
        destination: record.destination,
        destination_name,
        query: record.query.clone(),
        row_key: record.row_key.clone(),
        is_retired: record.is_retired,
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
    format!("{subject} has not been in any file yet. {why}")
}

/// Says what a search can find, and since when.
fn not_found(records: &[Record], columns: &[SearchColumn], has_fitted: bool, suggestion: &str) -> OperationError {
    if records.is_empty() {
        let text = "No matching query has a row_key, so there is no ledger to search.";
        return OperationError::not_found("NoRowKey", Message::new(text));
    }
    let row_keys: HashMap<_, _> = records.iter().map(|record| (record.id, record.row_key.join(" and "))).collect();
    // Of several ledgers with the same column, the latest start counts, because all of them can find rows since then.
    let mut starts = BTreeMap::<_, Option<Timestamp>>::new();
    for one in columns {
        let name = one.column.as_ref().or(row_keys.get(&one.record));
        let start = starts.entry((one.column.is_some(), name)).or_default();
        *start = (*start).max(one.since);
    }
    let listed = starts.iter().filter_map(|((_, name), since)| {
        let since =
            since.map_or_else(|| "from the next file on".to_owned(), |since| format!("since {}", words::at(since.0)));
        Some(format!("{} ({since})", words::bounded((*name)?, 100)))
    });
    let advice = match (has_fitted, starts.keys().any(|(is_other, _)| *is_other)) {
        (false, _) => "Give one value for each column of the key.".to_owned(),
        (true, true) => format!("{SPELLING} A balance makes older rows findable by the other columns too."),
        (true, false) => format!("{SPELLING} To find rows by another column, list it under the query's `find_by`."),
    };
    let text = format!(
        "The ledger has no such row.{suggestion} Rows can be found by {}. {advice}",
        keys::some_of(listed.collect::<Vec<_>>().into_iter())
    );
    OperationError::not_found("NoSuchRow", Message::new(text))
}
