//! Lists rows: those that a search finds, and refused, returned, owed and written-off ones.
//!
//! A list of refusals has a line for each refusal, so that its sum is the figure of the job or the statement. A search
//! without a state has a line for each row, with what has become of it in the end.

use std::collections::{BTreeMap, HashMap, HashSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rows::RowValues;
use waybill_rules::ids::{JobId, TenantId};
use waybill_rules::verbs::{Rows, Sum};
use waybill_rules::zone::Zone;
use waybill_store::answers::read::UnmatchedRecords;
use waybill_store::rows::ledgers::{self, Ledger};
use waybill_store::rows::lists::{self, JobOfRow};
use waybill_store::rows::owed::WhyOwed;
use waybill_store::{self as store, Pool};
use waybill_uploads::Uploads;

use super::keys::Key;
use super::list_filter::{RowFilter, State};
use super::listed_row::{ListedRow, RowOutcome};
use super::matching::{self, MOST_LISTED};
use super::{find, problems, values};
use crate::actions::command_line;
use crate::error::{OperationError, Refusal};
use crate::text::times;
use crate::text::words::grouped;
use crate::{destinations, explain, jobs, statement};

/// A list counts its rows by this many reasons.
const MOST_REASONS: usize = 12;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RowOrder {
    #[default]
    Newest,
    Oldest,
    Largest,
    Smallest,
}

pub struct ListRequest<'a> {
    pub tenant: Uuid,
    /// The destinations to which the caller is limited.
    pub within: Option<&'a [Uuid]>,
    pub filter: &'a RowFilter,
    pub zone: Zone,
    pub order: RowOrder,
    pub skip: usize,
    pub most: usize,
    /// The caller has the role downloader.
    pub with_content: bool,
}

/// One page of rows, and the totals of all pages.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct RowList {
    pub items: Vec<ListedRow>,
    /// The cursor of the next page. Null on the last one.
    pub next: Option<String>,
    /// How many rows the search finds.
    pub count: u64,
    /// Their amounts, by query and currency. A row whose amount is not known is in none of them.
    pub sums: Vec<Sum>,
    /// How many of them can be retried or given up, apart from those that the partner calls duplicates.
    pub selectable: u64,
    /// The most frequent reasons, whatever the search's own `reason:` is.
    pub reasons: Vec<ReasonCount>,
    /// The jobs of this page's rows, by their ids.
    pub jobs: BTreeMap<Uuid, JobOfRow>,
    /// The names of their destinations.
    pub destinations: BTreeMap<Uuid, String>,
    /// The values of this page's rows, as far as they were kept for an approver. `row.values` reads others from the source.
    pub values: Vec<RowValues>,
    /// The job that the search names.
    pub job: Option<Uuid>,
    /// If the search's words find no row: what they can find.
    pub why_none: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ReasonCount {
    /// The value for `reason:`.
    pub reason: String,
    /// Empty unless it is a known code.
    pub meaning: String,
    pub rows: u64,
}

/// Where the rows of a list are looked for.
struct Scope<'a> {
    pool: &'a Pool,
    destinations: Vec<Uuid>,
    ledgers: Vec<Ledger>,
    /// The jobs of the delivery or the month, if the search names one.
    jobs: Option<Vec<Uuid>>,
}

impl RowList {
    pub async fn read(pool: &Pool, uploads: &Uploads, request: &ListRequest<'_>) -> Result<Self, OperationError> {
        let ListRequest { tenant, within, filter, .. } = *request;
        let (all, now) = (destinations::states(pool, tenant, within).await?, store::clock(pool).await?);
        let destinations = filter.destinations(&all).map_err(OperationError::invalid)?;
        let mut ledgers = ledgers::of_tenant(pool, TenantId(tenant), None).await?;
        ledgers.retain(|ledger| destinations.contains(&ledger.destination));
        let mut list = Self::default();
        if let Some(typed) = filter.get("job") {
            list.job = Some(jobs::named(pool, tenant, within, typed).await?.to_read.id);
        }
        let jobs = jobs_named(pool, request, list.job, &destinations, now).await?;
        let scope = Scope { pool, destinations, ledgers, jobs };
        let mut lines = Box::pin(list.lines(&scope, filter)).await?;

        let zone =
            filter.get("zone").map_or_else(|| Ok(request.zone.clone()), |name| times::zone(Some(name.into())))?;
        let range = filter.range(&zone, now).map_err(OperationError::invalid)?;
        lines.retain(|row| {
            let at = row.at.map(|at| at.0);
            range.since.is_none_or(|since| at >= Some(since)) && range.before.is_none_or(|before| at < Some(before))
        });
        if !request.with_content {
            lines.iter_mut().for_each(ListedRow::remove_content);
        }
        list.reasons = count_reasons(&lines);
        if let Some(reason) = filter.get("reason") {
            lines.retain(|row| row.is_row && (row.cause().eq_ignore_ascii_case(reason) || row.reason.trim() == reason));
        }
        list.add_totals(&lines);
        sort(&mut lines, request.order);
        let end = request.skip.saturating_add(request.most);
        list.next = (lines.len() > end).then(|| end.to_string());
        list.items = lines.into_iter().skip(request.skip).take(request.most).collect();

        list.jobs = jobs_of(pool, list.items.iter().filter_map(|row| row.job)).await?;
        let shown: HashSet<_> = list.items.iter().map(|row| row.destination).collect();
        list.destinations =
            all.into_iter().filter(|one| shown.contains(&one.id)).map(|one| (one.id, one.name)).collect();
        if request.with_content {
            list.add_kept_values(uploads, &scope).await?;
        }
        Ok(list)
    }

    /// All lines of the states and the words of a search.
    async fn lines(&mut self, scope: &Scope<'_>, filter: &RowFilter) -> Result<Vec<ListedRow>, OperationError> {
        let (pool, states) = (scope.pool, filter.states().map_err(OperationError::invalid)?);
        let mut found = HashMap::<Uuid, Option<Key>>::new();
        if let Some(text) = filter.text() {
            let matches = matching::of_text(pool, &scope.ledgers, &text).await?;
            if matches.rows.is_empty() {
                let refusal = Refusal::from(find::not_found(pool, &scope.ledgers, &matches).await?);
                self.why_none = Some(command_line::message(&refusal.message));
                return Ok(Vec::new());
            }
            found.extend(matches.rows.into_iter().map(|one| (one.id, one.key)));
        }
        let mut lines = if !found.is_empty() && states.iter().all(|state| *state == State::Accepted) {
            scope.latest_of(&found.keys().copied().collect::<Vec<_>>()).await?
        } else {
            scope.in_states(&states, filter.get("month").is_none()).await?
        };
        lines.retain(|row| states.is_empty() || states.iter().any(|state| state.has(row)));
        if found.is_empty() {
            hide_amounts(pool, &mut lines).await?;
            return Ok(lines);
        }
        lines.retain(|row| row.id.is_some_and(|id| found.contains_key(&id)));
        for row in &mut lines {
            if let Some(key) = row.id.and_then(|id| found.get(&id)?.clone()).filter(|_| row.key.is_empty()) {
                (row.name, row.key) = (key.join(", "), key);
            }
        }
        Ok(lines)
    }

    fn add_totals(&mut self, lines: &[ListedRow]) {
        let as_rows = |row: &ListedRow| {
            let sum = |amount| Sum { query: row.query.clone(), currency: row.currency.clone(), rows: 1, amount };
            Rows { sums: row.amount.clone().map(sum).into_iter().collect(), ..Rows::counted(row.is_row.into()) }
        };
        let total: Rows = lines.iter().map(as_rows).sum();
        (self.count, self.sums) = (total.count, total.sums);
        self.sums.sort_by(|one, other| (&one.query, &one.currency).cmp(&(&other.query, &other.currency)));
        self.selectable = lines.iter().filter(|row| row.can_give_up && !row.is_duplicate).count() as u64;
    }

    async fn add_kept_values(&mut self, uploads: &Uploads, scope: &Scope<'_>) -> Result<(), OperationError> {
        let mut wanted = BTreeMap::<_, HashSet<_>>::new();
        for (job, id) in self.items.iter().filter_map(|row| row.job.zip(row.id)) {
            wanted.entry(job).or_default().insert(id);
        }
        for (job, ids) in wanted {
            let kept = values::kept(scope.pool, uploads, job, &scope.ledgers, &ids).await?;
            self.values.extend(kept.into_iter().map(|values| RowValues { job: Some(job), ..values }));
        }
        Ok(())
    }
}

impl Scope<'_> {
    /// Without states, this is everything that the partner has not accepted, and the owed rows that need a person.
    /// `with_unsent` adds rows that are in no file.
    async fn in_states(&self, states: &[State], with_unsent: bool) -> Result<Vec<ListedRow>, OperationError> {
        let (pool, only) = (self.pool, |state| !states.is_empty() && states.iter().all(|one| *one == state));
        let mut lines = match &self.jobs {
            Some(jobs) => self.refusals(jobs).await?,
            None => {
                self.refusals(
                    &lists::jobs_with_refusals(pool, &self.destinations, only(State::Open) || only(State::Owed))
                        .await?,
                )
                .await?
            }
        };
        if with_unsent && (states.is_empty() || states.contains(&State::Owed) || states.contains(&State::Open)) {
            let keys = lists::owed_keys(pool, &self.destinations, self.jobs.as_deref(), MOST_LISTED + 1).await?;
            let mut owed = self.described(&keys).await?;
            for row in &mut owed {
                let is_due = row.outcome == RowOutcome::Owed;
                row.why_owed.get_or_insert(if is_due { WhyOwed::Due } else { WhyOwed::OnItsWay });
            }
            lines.extend(owed.into_iter().filter(|row| !states.is_empty() || row.is_open()));
        }
        if states.contains(&State::WrittenOff) && self.jobs.is_none() {
            let listed: HashSet<_> =
                lines.iter().filter(|row| row.write_off.is_some() || row.is_open()).filter_map(|row| row.id).collect();
            let mut keys = lists::skipped_keys(pool, &self.destinations, MOST_LISTED + 1).await?;
            require_few(keys.len())?;
            keys.retain(|key| !listed.contains(key));
            lines.extend(self.described(&keys).await?);
        }
        for row in lines.iter_mut().filter(|_| only(State::WrittenOff)) {
            row.at = row.write_off.as_ref().map(|decision| decision.at).or(row.at);
        }
        Ok(lines)
    }

    async fn refusals(&self, files: &[Uuid]) -> Result<Vec<ListedRow>, OperationError> {
        let verdicts = problems::verdicts(self.pool, files, 0..MOST_LISTED + 1, true).await?;
        require_few(verdicts.len())?;
        let jobs = jobs_of(self.pool, verdicts.iter().map(|row| row.job)).await?;
        let (keys, mut seen) = (problems::true_keys(&self.ledgers, &verdicts), HashSet::new());
        let lines = verdicts.iter().filter_map(|verdict| {
            let job = jobs.get(&verdict.job).filter(|job| self.destinations.contains(&job.destination))?;
            let line = ListedRow::refused(verdict, job.destination, &keys);
            // Several files of a set can have the same row.
            let is_first = verdict.id.is_none_or(|id| seen.insert((job.set, id)));
            is_first.then(|| ListedRow { at: line.at.or(job.sent_at), ..line })
        });
        Ok(lines.collect())
    }

    async fn described(&self, keys: &[Uuid]) -> Result<Vec<ListedRow>, OperationError> {
        require_few(keys.len())?;
        let mut rows = lists::describe(self.pool, keys).await?;
        rows.retain(|row| self.destinations.contains(&row.destination));
        rows.sort_by_cached_key(|row| {
            (row.key.as_ref().map(|key| (key.concat().len(), key.clone())), row.position, row.id)
        });
        Ok(rows.into_iter().map(ListedRow::in_ledger).collect())
    }

    /// One line for each of these rows, with the reason if its last file was refused.
    async fn latest_of(&self, ids: &[Uuid]) -> Result<Vec<ListedRow>, OperationError> {
        let mut lines = self.described(ids).await?;
        if let Some(jobs) = self.jobs.as_ref().map(|jobs| jobs.iter().collect::<HashSet<_>>()) {
            lines.retain(|row| row.job.is_some_and(|job| jobs.contains(&job)));
        }
        let jobs = jobs_of(self.pool, lines.iter().filter_map(|row| row.job)).await?;
        let unmatched = UnmatchedRecords::read(self.pool, &jobs.keys().copied().collect::<Vec<_>>(), ids).await?;
        let has_reason = |row: &ListedRow| matches!(row.outcome, RowOutcome::Refused | RowOutcome::WrittenOff);
        let refusing: HashSet<_> = lines.iter().filter(|row| has_reason(row)).filter_map(|row| row.job).collect();
        let refusals = self.refusals(&Vec::from_iter(refusing)).await?;
        let mut refusals: HashMap<_, _> = refusals.into_iter().map(|row| ((row.job, row.id), row)).collect();
        for row in &mut lines {
            if let Some(refusal) = refusals.remove(&(row.job, row.id)).filter(|_| has_reason(row)) {
                *row = ListedRow { at: row.at, ..refusal };
            }
            let sent_at = row.job.and_then(|job| jobs.get(&job)?.sent_at).filter(|_| row.why_owed.is_none());
            row.at = sent_at.or(row.at);
            if let Some(record) = row.job.zip(row.id).and_then(|(job, id)| unmatched.about(JobId(job), id)) {
                let what =
                    if record.is_possible_return { "a possible return" } else { "an answer that may be about it" };
                row.outcome = RowOutcome::NeedsDecision;
                row.status = format!("{}, but {what} awaits a decision", row.status);
                row.doubts.push(format!("{what} awaits a decision"));
            }
        }
        Ok(lines)
    }
}

/// The jobs that `job:` and `month:` name. A month is the same as in the destination's statement.
async fn jobs_named(
    pool: &Pool,
    request: &ListRequest<'_>,
    job: Option<Uuid>,
    destinations: &[Uuid],
    now: OffsetDateTime,
) -> Result<Option<Vec<Uuid>>, OperationError> {
    let of_job = match job {
        Some(job) => Some(lists::files_of_delivery(pool, job).await?),
        None => None,
    };
    let Some(month) = request.filter.get("month") else { return Ok(of_job) };
    let mut jobs = Vec::new();
    for destination in destinations.iter().copied() {
        let zone = match request.filter.get("zone") {
            Some(name) => times::zone(Some(name.to_owned()))?,
            None => explain::zone(pool, TenantId(request.tenant), destination).await?,
        };
        jobs.extend(lists::delivered_between(pool, destination, statement::month(Some(month), &zone, now)?.1).await?);
    }
    jobs.retain(|job| of_job.as_ref().is_none_or(|files| files.contains(job)));
    Ok(Some(jobs))
}

async fn jobs_of(pool: &Pool, ids: impl Iterator<Item = Uuid>) -> Result<BTreeMap<Uuid, JobOfRow>, OperationError> {
    let ids = Vec::from_iter(ids.collect::<HashSet<_>>());
    Ok(lists::jobs(pool, &ids).await?.into_iter().map(|job| (job.id, job)).collect())
}

/// Where a file cannot be read, only rows that were refused, returned, invalid or searched for have their amounts.
async fn hide_amounts(pool: &Pool, lines: &mut [ListedRow]) -> Result<(), OperationError> {
    let is_hidden = |row: &ListedRow| row.decision.is_none() && row.why_owed != Some(WhyOwed::Bad);
    for destination in lines.iter().filter(|row| is_hidden(row)).map(|row| row.destination).collect::<HashSet<_>>() {
        if lists::hides_values(pool, destination).await? {
            let own = lines.iter_mut().filter(|row| row.destination == destination && is_hidden(row));
            own.for_each(|row| row.amount = None);
        }
    }
    Ok(())
}

fn require_few(rows: usize) -> Result<(), OperationError> {
    if rows <= MOST_LISTED as usize {
        return Ok(());
    }
    let most = grouped(MOST_LISTED.into());
    Err(OperationError::invalid(format!("a list has at most {most} rows; narrow it with `job:` or `month:`")))
}

/// Counts by code. If all refusals have the same code, it says nothing, and their texts are counted instead.
fn count_reasons(lines: &[ListedRow]) -> Vec<ReasonCount> {
    let rows = || lines.iter().filter(|row| row.is_row);
    let codes: HashSet<_> = rows().filter(|row| row.decision.is_some()).map(|row| &row.code).collect();
    let mut counts = BTreeMap::<_, (&str, u64)>::new();
    for row in rows() {
        let text = row.reason.trim();
        let can_be_typed = (1..=200).contains(&text.len()) && !text.contains(['"', '“', '”', '„']);
        let is_by_text = codes.len() == 1 && row.decision.is_some() && row.meaning.is_empty() && can_be_typed;
        counts.entry(if is_by_text { text } else { row.cause() }).or_insert((&row.meaning, 0)).1 += 1;
    }
    let counted = counts
        .into_iter()
        .filter(|(reason, _)| !reason.is_empty())
        .map(|(reason, (meaning, rows))| ReasonCount { reason: reason.to_owned(), meaning: meaning.to_owned(), rows });
    let mut reasons: Vec<_> = counted.collect();
    reasons.sort_by_key(|one| std::cmp::Reverse(one.rows));
    reasons.truncate(MOST_REASONS);
    reasons
}

/// Lines that are equal keep their order, and lines without an amount come last.
fn sort(lines: &mut [ListedRow], order: RowOrder) {
    let amount = |row: &ListedRow, sign: f64| {
        row.amount.as_ref().and_then(|amount| amount.parse::<f64>().ok()).map_or(f64::INFINITY, |amount| sign * amount)
    };
    match order {
        RowOrder::Newest => lines.sort_by_key(|row| std::cmp::Reverse(row.at)),
        RowOrder::Oldest => lines.sort_by_key(|row| row.at),
        RowOrder::Largest => lines.sort_by(|one, other| amount(one, -1.0).total_cmp(&amount(other, -1.0))),
        RowOrder::Smallest => lines.sort_by(|one, other| amount(one, 1.0).total_cmp(&amount(other, 1.0))),
    }
}
