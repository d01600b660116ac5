//! Lists the kept files that a person means, or explains why there are none.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::Status;
use waybill_rules::keeping::KeptFile;
use waybill_rules::policy::Conditions;
use waybill_store::{self as store, JobFilter, Pool};

use super::summary::{KeptFileSummary, files_of};
use crate::actions::action::JobRef;
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::jobs::read::find;
use crate::jobs::resend::file_of;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct KeptFiles {
    /// The job that has these files. For a delivery key, that is its latest job, or else the one that delivered it.
    #[serde(flatten)]
    pub job: JobRef,
    pub delivery_key: String,
    /// In the order in which they are sent. Files whose content was removed are still listed.
    pub files: Vec<KeptFileSummary>,
    /// Why the list is empty, in sentences.
    pub why_none: Option<String>,
    /// What an approval must name, while the job waits for one. For a set, it covers all files.
    pub checksum_to_approve: Option<String>,
}

pub async fn list(pool: &Pool, job: JobRef) -> Result<KeptFiles, OperationError> {
    let (job, conditions) = holder(pool, job).await?;
    let files = KeptFileSummary::all_of(&job, &conditions);
    let waits = job.status == Status::Queued && conditions.file_to_approve().is_some();
    Ok(KeptFiles {
        why_none: files.is_empty().then(|| why_none(&job, &conditions).1.to_owned()),
        checksum_to_approve: conditions.checksum_to_approve.filter(|_| waits).map(String::from),
        job: (&job).into(),
        delivery_key: job.delivery_key,
        files,
    })
}

/// The job's kept files, or the one with this name. It refuses if there is none.
pub(super) async fn chosen(
    pool: &Pool,
    job: JobRef,
    name: Option<&str>,
) -> Result<(Job, Vec<KeptFile>), OperationError> {
    let (job, conditions) = holder(pool, job).await?;
    let mut files: Vec<_> = files_of(&job, &conditions).into_iter().map(|(.., kept)| kept.clone()).collect();
    if files.is_empty() {
        let (code, text) = why_none(&job, &conditions);
        return Err(OperationError::conflict(code, Message::new(text)));
    }
    if let Some(name) = name {
        let sender = file_of(pool, &job, name).await?;
        files = Vec::from_iter(store::job_conditions(pool, sender.id).await?.kept);
    }
    Ok((job, files))
}

/// The job whose files are meant. If the latest job of a key has none, it is the job that delivered the key.
async fn holder(pool: &Pool, job: JobRef) -> Result<(Job, Conditions), OperationError> {
    let has_content = |conditions: &Conditions| conditions.kept.as_ref().is_some_and(|kept| !kept.content.removed);
    let job = find(pool, job).await?;
    let conditions = store::job_conditions(pool, job.id).await?;
    if job.replaces.is_none() || has_content(&conditions) {
        return Ok((job, conditions));
    }
    let filter = JobFilter {
        delivery_key: Some(job.delivery_key.clone()),
        statuses: vec![Status::Completed],
        ..JobFilter::default()
    };
    for delivered in store::list_jobs(pool, job.tenant, &filter.into(), None, store::LARGEST_PAGE).await?.jobs {
        let its_conditions = store::job_conditions(pool, delivered.id).await?;
        if has_content(&its_conditions) || (conditions.kept.is_none() && its_conditions.kept.is_some()) {
            return Ok((delivered, its_conditions));
        }
    }
    Ok((job, conditions))
}

/// A code and sentences.
fn why_none(job: &Job, conditions: &Conditions) -> (&'static str, &'static str) {
    let is_open = matches!(job.status, Status::Queued | Status::Running);
    match (is_open, job.expected.is_some(), conditions.keeping.stores_every_file()) {
        (true, _, true) => ("NotBuiltYet", "The file is not built yet."),
        (true, _, false) => (
            "NotBuiltYet",
            "No file is stored yet. None will be kept after delivery, because `keep_files` is not set under \
             [destination.rules].",
        ),
        (false, false, _) => ("NotKept", "The job ended before a file was kept."),
        (false, true, true) => {
            ("NotKept", "The file was never kept, because the destination kept no files when it was built.")
        }
        (false, true, false) => {
            ("NotKept", "The file was never kept. To keep future files, set `keep_files` under [destination.rules].")
        }
    }
}
