//! Resolves which job a person means: by its id, an id prefix, its delivery key, or its file's name.
//!
//! For reading, a key means its latest job. For a change it must be unambiguous, so it is accepted only while it has
//! one job and is not also the prefix of another job's id. A repeated `job retry KEY` therefore never replaces the
//! replacement.
//!
//! `within` has the destinations to which a token is limited. The jobs of other destinations then appear not to exist.

use uuid::Uuid;
use waybill_store::{self as store, Pool};

use super::read::{list_by_id, no_such};
use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::text::ids;

/// The most jobs that a refusal lists.
const MOST_LISTED: usize = 10;

/// What a person's text names.
#[derive(Debug)]
pub struct Named {
    /// The job to show.
    pub to_read: JobRef,
    /// The job to change. For a key it is the original, so that a repeated request is about the same job as the first.
    pub to_change: JobRef,
    /// The text is a delivery key, and neither the beginning of an id nor the name of a file.
    pub is_only_a_key: bool,
    /// The refusal that a change gets, because another job could be meant.
    pub doubt: Option<OperationError>,
}

/// Resolves the name of a job that is to be changed.
pub async fn resolve(
    pool: &Pool,
    tenant: Uuid,
    within: Option<&[Uuid]>,
    typed: &str,
) -> Result<JobRef, OperationError> {
    let Named { to_change, doubt, .. } = named(pool, tenant, within, typed).await?;
    doubt.map_or(Ok(to_change), Err)
}

/// Finds what the text names. Without `within`, a whole id is returned even if no job has it.
pub async fn named(pool: &Pool, tenant: Uuid, within: Option<&[Uuid]>, typed: &str) -> Result<Named, OperationError> {
    if typed.contains('\0') {
        return Err(OperationError::invalid("an id or delivery key cannot contain a NUL character"));
    }
    let (range, job) = (ids::range(typed).ok(), |id| JobRef { tenant, id });
    let (by_key, by_id): (Vec<_>, Vec<_>) = store::jobs_named(pool, tenant, within, range.as_ref(), typed)
        .await?
        .into_iter()
        .partition(|found| found.by_key);
    let plainly = |id| Ok(Named { to_read: job(id), to_change: job(id), is_only_a_key: false, doubt: None });
    if let Some(id) = ids::whole(typed).filter(|_| !by_id.is_empty() || (by_key.is_empty() && within.is_none())) {
        return plainly(id);
    }
    let Some(latest) = by_key.last() else {
        let id = if range.is_some() { ids::choose(typed, by_id.iter().map(|found| found.id))? } else { None };
        return match id {
            Some(id) => plainly(id),
            None => by_file_name(pool, tenant, within, typed).await,
        };
    };
    let mut candidates: Vec<_> = by_key.iter().rev().take(MOST_LISTED).rev().map(|found| found.id).collect();
    candidates
        .extend(by_id.iter().filter(|found| by_key.iter().all(|other| other.id != found.id)).map(|found| found.id));
    let why = if by_id.is_empty() {
        format!("The delivery key {typed} has {} jobs", by_key.len())
    } else {
        format!("{typed} is both a delivery key and the beginning of an id")
    };
    Ok(Named {
        to_read: job(if let [only] = by_id.as_slice() { only.id } else { latest.id }),
        to_change: job(by_key.iter().find(|found| found.is_original).unwrap_or(latest).id),
        is_only_a_key: by_id.is_empty(),
        doubt: if candidates.len() > 1 { Some(several(pool, tenant, &why, &candidates).await?) } else { None },
    })
}

/// Finds the latest job that had this file name. The result is only for reading, because other deliveries may use the
/// name too.
async fn by_file_name(
    pool: &Pool,
    tenant: Uuid,
    within: Option<&[Uuid]>,
    typed: &str,
) -> Result<Named, OperationError> {
    let destinations = within.unwrap_or_default().to_vec();
    let search = store::JobSearch { text: Some(typed.to_owned()), destinations, ..store::JobSearch::default() };
    let found = store::list_jobs(pool, tenant, &search, None, store::LARGEST_PAGE).await?.jobs;
    let latest = found.iter().find(|job| job.expected.as_ref().is_some_and(|file| file.name == typed));
    let job = JobRef::from(latest.ok_or_else(|| missing(tenant, within, typed))?);
    let doubt = several(pool, tenant, &format!("{typed} is the name of a file"), &[job.id]).await?;
    Ok(Named { to_read: job, to_change: job, is_only_a_key: false, doubt: Some(doubt) })
}

fn missing(tenant: Uuid, within: Option<&[Uuid]>, typed: &str) -> OperationError {
    if within.is_none() {
        return no_such(tenant, typed);
    }
    let message = Message::new(format!("the destinations of this token have no job with the id or key {typed}; `"))
        .action(Action::ListJobs { tenant });
    OperationError::not_found("NotFound", message.text("` shows their jobs"))
}

async fn several(pool: &Pool, tenant: Uuid, why: &str, candidates: &[Uuid]) -> Result<OperationError, OperationError> {
    let mut lines = vec![format!("{why}, so nothing was done. Name the job that you mean by its id:")];
    for job in list_by_id(pool, tenant, candidates).await? {
        let role = if job.replaces.is_some() { "a replacement" } else { "the original" };
        lines
            .push(format!("  job {} is {role} of the delivery “{}”, and is {}.", job.job, job.delivery_key, job.state));
    }
    let refusal = OperationError::conflict("SeveralJobs", Message::new(lines.join("\n")));
    Ok(refusal.with("jobs", serde_json::to_value(candidates)?))
}
