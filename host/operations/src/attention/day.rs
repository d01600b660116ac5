//! The files that were or will be due on one day, across the partners of one tenant or several.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};
use uuid::Uuid;
use waybill_rules::shown::literal;
use waybill_rules::stored_text::{PLUGIN_ERROR, UPLOAD_FAILED};
use waybill_rules::zone::Zone;
use waybill_store::answers::summaries::Standing;
use waybill_store::attention::days::{self, Cause, DueFile, Grouping, Plan, Present};
use waybill_store::{Pool, Timestamp, retirements};

use super::states::{FileState, Tally, Verdict, general_cause};
use crate::answers::standing::{self, Standings};
use crate::error::OperationError;
use crate::jobs::JobSummary;
use crate::text::times::TypedRange;
use crate::text::titles::DEFAULT_SCHEDULE;
use crate::text::words;
use crate::{destinations, explain, jobs};

/// The most runs of one schedule that a day shows before they have a job. That is one in every quarter of an hour.
const MOST_PLANNED: usize = 96;
/// A scheduled run that has no job this long after its time is missing.
const LONGEST_DELAY: Duration = Duration::minutes(2);

/// One day of the tenants that were asked for.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Day {
    /// Such as 2026-12-24.
    pub date: String,
    pub time_zone: String,
    /// Today's date in that time zone.
    pub today: String,
    pub verdict: Verdict,
    /// How the day went, in one sentence.
    pub headline: String,
    /// The database was restored, so files may have been delivered that are not shown as delivered.
    pub held: bool,
    /// How many files are in each state. Of each schedule, at most 96 runs are counted before they have a job.
    pub counts: BTreeMap<FileState, u32>,
    /// Those that went wrong come first, and the others by their time.
    pub files: Vec<DueFile>,
    /// The `cursor` of the next page; null after the last.
    pub next: Option<String>,
}

impl Day {
    /// Such as `Thursday 24 December 2026`.
    pub fn date_in_words(&self) -> String {
        self.date
            .parse::<jiff::civil::Date>()
            .map_or(self.date.clone(), |date| date.strftime("%A %-d %B %Y").to_string())
    }
}

/// Which day to show, and which of its files.
#[derive(Debug)]
pub struct DayQuery {
    /// As people type it, such as `yesterday`, `tuesday` or `2026-12-24`. `None` is today.
    pub date: Option<String>,
    pub zone: Zone,
    /// `None` is all of the tenant.
    pub destinations: Option<Vec<Uuid>>,
    pub skip: u16,
    pub limit: u16,
}

/// The day of one tenant among several.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TenantDay {
    pub tenant: Uuid,
    pub day: Day,
}

/// One day for all these tenants together.
pub async fn read(pool: &Pool, tenants: &[Uuid], query: DayQuery) -> Result<Day, OperationError> {
    let mut day = DayFacts::read(pool, tenants, Grouping::Together, query).await?.take_day(None);
    explain(pool, day.files.iter_mut().collect()).await?;
    Ok(day)
}

/// A day for each tenant. Among several, one whose destinations are all retired is left out, unless it has files.
pub async fn read_by_tenant(pool: &Pool, tenants: &[Uuid], query: DayQuery) -> Result<Vec<TenantDay>, OperationError> {
    let mut facts = DayFacts::read(pool, tenants, Grouping::ByTenant, query).await?;
    let mut all: Vec<_> =
        tenants.iter().map(|&tenant| TenantDay { tenant, day: facts.take_day(Some(tenant)) }).collect();
    if all.len() > 1 {
        let (retired, known) =
            (retirements::retired(pool).await?, destinations::states_of_tenants(pool, tenants, None).await?);
        let active: HashSet<_> = known.iter().filter(|one| !retired.contains(&one.id)).map(|one| one.tenant).collect();
        all.retain(|one| !one.day.files.is_empty() || active.contains(&one.tenant));
    }
    explain(pool, all.iter_mut().flat_map(|one| &mut one.day.files).collect()).await?;
    Ok(all)
}

/// What the database knows about a day. It takes the same few statements for any number of tenants.
struct DayFacts {
    query: DayQuery,
    present: Present,
    span: Range<OffsetDateTime>,
    /// By tenant, or under `None` for all together.
    groups: HashMap<Option<Uuid>, Group>,
}

#[derive(Default)]
struct Group {
    counts: BTreeMap<FileState, u32>,
    files: Vec<DueFile>,
    plans: Vec<Plan>,
}

impl DayQuery {
    fn end_of_page(&self) -> u32 {
        u32::from(self.skip) + u32::from(self.limit)
    }
}

impl DayFacts {
    async fn read(pool: &Pool, tenants: &[Uuid], grouping: Grouping, query: DayQuery) -> Result<Self, OperationError> {
        let (present, destinations) = (days::present(pool).await?, query.destinations.as_deref());
        let span = span_of(query.date.as_deref().unwrap_or("today"), &query.zone, present.now)?;
        let (recorded, plans) = tokio::try_join!(
            days::due_files(pool, tenants, grouping, destinations, &span, query.end_of_page()),
            days::plans(pool, tenants, destinations)
        )?;
        let mut groups = HashMap::<_, Group>::new();
        let group_of = |tenant: Uuid| (grouping == Grouping::ByTenant).then_some(tenant);
        for count in recorded.counts {
            *groups.entry(group_of(count.tenant)).or_default().counts.entry(count.state).or_default() += count.files;
        }
        for listed in recorded.listed {
            let file = DueFile { why: listed.cause.and_then(sentence), ..listed.file };
            groups.entry(group_of(file.tenant)).or_default().files.push(file);
        }
        for plan in plans {
            groups.entry(group_of(plan.tenant)).or_default().plans.push(plan);
        }
        Ok(Self { query, present, span, groups })
    }

    fn take_day(&mut self, group: Option<Uuid>) -> Day {
        let Self { query, present, span, groups } = self;
        let Group { mut counts, mut files, plans } = groups.remove(&group).unwrap_or_default();
        let (zone, end) = (&query.zone, query.end_of_page());
        let (mut planned, more_to_come) = planned(&plans, span, present.now);
        for run in &planned {
            *counts.entry(run.state).or_default() += 1;
        }
        planned.sort_by_key(|run| (run.state != FileState::Missing, run.due_at, run.plan.destination));
        files.extend(planned.iter().take(end as usize).map(PlannedFile::row));
        // The sort is stable, so the database's order holds among files that are equal here.
        files.sort_by_key(|file| (!file.state.needs_person(), file.due_at, file.destination));
        Day {
            date: zone.at(span.start).date().to_string(),
            time_zone: zone.name().to_owned(),
            today: zone.at(present.now).date().to_string(),
            verdict: Tally(&counts).verdict(),
            headline: Tally(&counts).headline(more_to_come),
            held: present.is_held,
            next: (counts.values().sum::<u32>() > end).then(|| end.to_string()),
            counts,
            files: files.into_iter().skip(query.skip.into()).take(query.limit.into()).collect(),
        }
    }
}

/// Adds the causes, and what the partners have answered.
async fn explain(pool: &Pool, mut files: Vec<&mut DueFile>) -> Result<(), OperationError> {
    fill_in_causes(pool, &mut files).await?;
    let jobs: Vec<_> = files.iter().filter_map(|file| file.job).collect();
    let standings = Standings::read(pool, &jobs).await?;
    for file in files {
        file.standing = file.job.and_then(|job| standings.of(job));
        file.why = file.standing.as_ref().and_then(|one| cause_in_answers(file.state, one)).or(file.why.take());
    }
    Ok(())
}

fn sentence(cause: Cause) -> Option<String> {
    Some(match cause {
        Cause::NoJob { why } => format!("No job was created for this run, because {}.", why.unwrap_or_default()),
        Cause::Skipped { by } => format!("{} skipped this run.", by.unwrap_or_default()),
        Cause::UnreadResult { why } => match why.as_deref().and_then(waybill_rules::stored_text::parse_failed_import) {
            Some(words) => format!("The import has failed ({words}). Ask the partner which rows they have kept."),
            None => format!(
                "The partner's result is not known, so the import may have failed. {}",
                words::sentence(&why.unwrap_or_default())
            ),
        },
        Cause::Dismissed { by, why } => format!("{} dismissed it: {}", by?, literal(&why.unwrap_or_default())),
        Cause::Recorded { why } => why?,
    })
}

/// The time from the start of a day to the start of the next.
pub(super) fn span_of(typed: &str, zone: &Zone, now: OffsetDateTime) -> Result<Range<OffsetDateTime>, OperationError> {
    let tomorrow = zone.at(now).date().tomorrow().ok().filter(|_| typed.eq_ignore_ascii_case("tomorrow"));
    let on = Some(tomorrow.map_or(typed.trim().to_owned(), |date| date.to_string()));
    let range = TypedRange { on, ..TypedRange::default() }.read(zone, now).map_err(OperationError::invalid)?;
    let (start, end) =
        range.since.zip(range.before).ok_or_else(|| OperationError::invalid("that day is out of range"))?;
    Ok(start..end)
}

/// A file that has no job yet.
pub(super) struct PlannedFile<'a> {
    pub plan: &'a Plan,
    pub due_at: OffsetDateTime,
    pub state: FileState,
}

/// Lists the files of these plans that are due in a span of time, and says whether there are more.
pub(super) fn planned<'a>(
    plans: &'a [Plan],
    span: &Range<OffsetDateTime>,
    now: OffsetDateTime,
) -> (Vec<PlannedFile<'a>>, bool) {
    // Many destinations have the same times, and working them out takes longer than all the rest.
    let mut known: HashMap<_, Vec<OffsetDateTime>> = HashMap::new();
    let (mut all, mut has_more) = (Vec::new(), false);
    for plan in plans.iter().filter(|plan| plan.done_through < span.end) {
        let (times, after) = (&plan.times.0, plan.done_through.max(span.start - Duration::SECOND));
        let days_off: Vec<_> = times.days_off.iter().map(|day| day.0.as_str()).collect();
        let key = (
            times.cron.as_str(),
            times.time_zone.as_ref().map(Zone::name),
            days_off,
            times.on_day_off,
            &times.calendar,
            after,
        );
        let runs = known.entry(key).or_insert_with(|| {
            times.times().after(after).take_while(|at| *at < span.end).take(MOST_PLANNED + 1).collect()
        });
        has_more |= runs.len() > MOST_PLANNED;
        all.extend(runs.iter().take(MOST_PLANNED).map(|&due_at| {
            let state = if due_at + LONGEST_DELAY < now { FileState::Missing } else { FileState::Planned };
            PlannedFile { plan, due_at, state }
        }));
    }
    (all, has_more)
}

impl PlannedFile<'_> {
    fn row(&self) -> DueFile {
        let quoted = |name: &str| if name == DEFAULT_SCHEDULE { String::new() } else { format!(" \"{name}\"") };
        let why = match (&self.plan.schedule, self.state) {
            (Some(name), FileState::Missing) => format!("The schedule{} has not created the job.", quoted(name)),
            (Some(name), _) => format!("The schedule{} will create the job.", quoted(name)),
            (None, FileState::Missing) => "No job is on record for it.".to_owned(),
            (None, _) => "Another program is expected to create its job.".to_owned(),
        };
        DueFile {
            tenant: self.plan.tenant,
            destination: self.plan.destination,
            destination_name: self.plan.destination_name.clone(),
            due_at: Timestamp(self.due_at),
            state: self.state,
            is_refused: false,
            awaits_approval: false,
            created_at: None,
            delivery_key: None,
            job: None,
            problem: None,
            file: None,
            is_resend: false,
            files_in_set: None,
            pieces: None,
            rows: None,
            deadline: None,
            delivered_at: None,
            time_zone: None,
            why: Some(why),
            standing: None,
        }
    }
}

/// Asks the jobs for the causes that the watcher has not recorded, and for what they wait for now.
async fn fill_in_causes(pool: &Pool, files: &mut [&mut DueFile]) -> Result<(), OperationError> {
    let (mut asked, mut summaries) = (HashMap::<Uuid, Vec<Uuid>>::new(), HashMap::new());
    for file in files.iter().filter(|file| needs_job(file.state, file.why.as_deref())) {
        asked.entry(file.tenant).or_default().extend(file.job);
    }
    for (tenant, ids) in asked {
        summaries.extend(jobs::list_by_id(pool, tenant, &ids).await?.into_iter().map(|job| (job.job, job)));
    }
    for file in files {
        let summary = file.job.and_then(|job| summaries.get(&job));
        file.awaits_approval = summary.is_some_and(|job| job.awaits_approval);
        file.is_refused = summary.is_some_and(JobSummary::is_refused);
        file.rows = file.rows.or(summary.and_then(|job| job.rows));
        file.why = owed_rows(pool, file.state, file.job).await?.or(file.why.take());
        file.why = best_cause(file.state, file.why.take(), summary);
    }
    Ok(())
}

/// True if the cause must be read from the job, or if only the job tells a refusal from other contradictions.
pub(super) fn needs_job(state: FileState, recorded: Option<&str>) -> bool {
    state == FileState::Contradicted || needs_cause(state, recorded)
}

/// True if the cause must be read from the job. The recorded cause is the one that was mailed, so it lacks a plugin's
/// own text.
fn needs_cause(state: FileState, recorded: Option<&str>) -> bool {
    match state {
        FileState::Overdue | FileState::Replacing | FileState::Waiting => true,
        FileState::Contradicted | FileState::Unknown | FileState::Failed | FileState::Rejected => {
            recorded.is_none_or(|cause| [PLUGIN_ERROR, UPLOAD_FAILED].contains(&cause))
        }
        FileState::RowsOwed
        | FileState::RowsToFollow
        | FileState::RowsSettled
        | FileState::RowsRefused
        | FileState::Missing
        | FileState::Sending
        | FileState::Planned
        | FileState::Delivered
        | FileState::NothingToSend
        | FileState::Dismissed
        | FileState::Canceled => false,
    }
}

/// The rows that a delivery owes now. They may be fewer than when its problem was announced.
pub(super) async fn owed_rows(
    pool: &Pool,
    state: FileState,
    job: Option<Uuid>,
) -> Result<Option<String>, waybill_store::StoreError> {
    let Some(job) = job.filter(|_| state == FileState::RowsOwed) else { return Ok(None) };
    let owed = waybill_store::rows::of_job::read(pool, job).await?.owed;
    Ok(Some(explain::owed_by_delivery(&owed).join(" ")).filter(|text| !text.is_empty()))
}

/// The cause according to all of the partner's answers. The recorded cause may tell only of the first.
pub(super) fn cause_in_answers(state: FileState, answers: &Standing) -> Option<String> {
    if state == FileState::RowsRefused {
        return Some(standing::sentences(answers));
    }
    (state == FileState::Contradicted && answers.is_disputed).then(|| standing::ANSWERS_CONFLICT.to_owned())
}

pub(super) fn best_cause(state: FileState, recorded: Option<String>, job: Option<&JobSummary>) -> Option<String> {
    let of_job = job.filter(|_| needs_cause(state, recorded.as_deref())).and_then(|job| job.reason.clone());
    let refusal = job.filter(|job| job.is_refused()).and_then(|job| explain::against(job.answer.as_ref()?));
    let cause = of_job.or(refusal).or(recorded).or(general_cause(state).map(str::to_owned));
    cause.map(|cause| words::stopped(&words::bounded(&cause, 400)))
}
