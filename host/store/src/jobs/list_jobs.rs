//! Lists a tenant's jobs, newest first. It uses keyset pagination, so no job is skipped or repeated while others are
//! created.

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::job::model::Job;
use waybill_rules::job::names::fold_name;
use waybill_rules::job::status::Status;
use waybill_rules::status::delivery::DeliveryStatus;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::rows::JobRow;
use crate::database::statement::run;

const ACT: &str = "list_jobs";

/// Most jobs on a page.
pub const LARGEST_PAGE: u16 = 500;

/// Which jobs to list. What is absent does not restrict.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JobFilter {
    /// Empty: every status.
    pub statuses: Vec<Status>,
    pub destination: Option<Uuid>,
    pub delivery_key: Option<String>,
    pub created_by: Option<String>,
}

/// The key of the last job of a page; the next page begins after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JobCursor {
    pub created_at: OffsetDateTime,
    pub job: Uuid,
}

/// One page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobPage {
    pub jobs: Vec<Job>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<JobCursor>,
}

/// A filter, with the further criteria that people can search by.
#[derive(Debug, Default)]
pub struct JobSearch {
    pub filter: JobFilter,
    /// Matches the jobs for which a list shows any of these. The store does not tell Refused from Disputed.
    pub states: Vec<DeliveryStatus>,
    /// Matches any of these destinations. Ignored if the filter has a destination.
    pub destinations: Vec<Uuid>,
    pub since: Option<OffsetDateTime>,
    pub before: Option<OffsetDateTime>,
    /// A delivery key, a file name or an upload's original name. Among the newest jobs, a part of one also matches.
    pub text: Option<String>,
    /// The ids that begin with the text.
    pub ids: Option<std::ops::RangeInclusive<Uuid>>,
    /// The revision of the bundle that has built the file.
    pub revision: Option<String>,
    /// The digest of a builder of the file, or its beginning. Only 12 digits are stored and compared.
    pub builder: Option<String>,
}

impl JobSearch {
    /// The statuses that most of the wanted jobs have. `unusual_jobs` in SQL finds the others.
    fn searched_statuses(&self) -> Vec<Status> {
        let is_usual = |status: &Status| {
            let state = match status {
                Status::Completed => DeliveryStatus::Delivered,
                Status::Queued => DeliveryStatus::Waiting,
                Status::Failed | Status::Canceled | Status::Rejected | Status::Stopped => DeliveryStatus::Closed,
                Status::Running | Status::Delivering | Status::OutcomeUnknown => return self.states.is_empty(),
            };
            self.states.is_empty() || self.states.contains(&state)
        };
        let allowed = if self.filter.statuses.is_empty() { Status::ALL } else { self.filter.statuses.as_slice() };
        allowed.iter().copied().filter(is_usual).collect()
    }
}

impl From<JobFilter> for JobSearch {
    fn from(filter: JobFilter) -> Self {
        Self { filter, ..Self::default() }
    }
}

/// Lists at most `most` jobs of a tenant, and never more than [`LARGEST_PAGE`].
pub async fn list_jobs(
    pool: &Pool,
    tenant: Uuid,
    search: &JobSearch,
    after: Option<JobCursor>,
    most: u16,
) -> Result<JobPage, StoreError> {
    let filter = &search.filter;
    let destinations = filter.destination.map_or(search.destinations.clone(), |one| vec![one]);
    let most = most.clamp(1, LARGEST_PAGE);
    let names = |all: &[Status]| all.iter().map(|status| status.as_str().to_owned()).collect::<Vec<_>>();
    let (statuses, searched) = (names(&filter.statuses), names(&search.searched_statuses()));
    let coarse =
        |state: &DeliveryStatus| if *state == DeliveryStatus::Refused { DeliveryStatus::Disputed } else { *state };
    let states: Vec<_> = search.states.iter().map(|state| coarse(state).code()).collect();
    let built_by = search.revision.as_ref().or(search.builder.as_ref()).map(|_| {
        let (revision, builder) = (search.revision.as_deref(), search.builder.as_deref());
        // A manifest without a revision number has a digest as its revision, of which people type only the beginning.
        let rest = if revision.is_some_and(|revision| revision.parse::<u64>().is_err()) { "%" } else { "" };
        format!("revision:{}{rest} %builder:{:.12}%", revision.unwrap_or("%"), builder.unwrap_or_default())
    });
    let mut connection = pool.acquire(ACT).await?;
    let mut jobs = sqlx::query_file_as!(
        JobRow,
        "src/jobs/list_jobs.sql",
        tenant,
        &statuses,
        &destinations,
        filter.delivery_key,
        filter.created_by,
        after.map(|cursor| cursor.created_at),
        after.map(|cursor| cursor.job),
        // One more than asked for tells whether another page follows.
        i64::from(most) + 1,
        search.since,
        search.before,
        search.text,
        search.text.as_ref().and_then(|text| text.rsplit('/').next()).map(fold_name),
        search.ids.as_ref().map(|ids| *ids.start()),
        search.ids.as_ref().map(|ids| *ids.end()),
        crate::piece_content::is_masked_at(tenant),
        built_by,
        &states,
        &searched
    )
    .fetch_all(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?
    .into_iter()
    .map(|row| row.into_job(ACT))
    .collect::<Result<Vec<Job>, StoreError>>()?;
    let more = jobs.len() > usize::from(most);
    jobs.truncate(usize::from(most));
    let next = jobs.last().filter(|_| more).map(|job| JobCursor { created_at: job.created_at, job: job.id });
    Ok(JobPage { jobs, next })
}

/// Like [`list_jobs`], with the jobs of several tenants in one order. Each tenant is read by itself, as the indexes require.
pub async fn list_jobs_of_tenants(
    pool: &Pool,
    tenants: &[Uuid],
    mut search: JobSearch,
    after: Option<JobCursor>,
    most: u16,
) -> Result<JobPage, StoreError> {
    let (mut jobs, mut more, room) = (Vec::new(), false, usize::from(most.clamp(1, LARGEST_PAGE)));
    for tenant in tenants {
        let page = list_jobs(pool, *tenant, &search, after, most).await?;
        jobs.extend(page.jobs);
        more |= page.next.is_some() || jobs.len() > room;
        jobs.sort_by_key(|job| std::cmp::Reverse((job.created_at, job.id)));
        jobs.truncate(room);
        if more {
            // No older job can get onto this page.
            search.since = jobs.last().map(|job| job.created_at);
        }
    }
    let next = jobs.last().filter(|_| more).map(|job| JobCursor { created_at: job.created_at, job: job.id });
    Ok(JobPage { jobs, next })
}

/// Returns those of the jobs for which a list may need to show more than the status, because of a restore or of
/// something that was seen on the partner's server.
pub async fn noteworthy_jobs(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::noteworthy_jobs
         SELECT id FROM export_jobs AS job
         WHERE id = ANY ($1)
           AND (status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown') AND NOT history_is_known(id, known_system, known_timeline, false)
                OR (SELECT bool_or(detail ?| '{acknowledgments,unread,not_understood,differences}'
                                   OR detail #>> '{look,hashed_by}' = 'not_seen_after_read')
                    FROM export_attempt_events WHERE job_id = job.id))",
        jobs
    );
    run!(pool, "noteworthy_jobs", query.fetch_all)
}
