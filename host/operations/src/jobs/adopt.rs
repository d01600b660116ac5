//! Lets a named person adopt the file that a job found under its reused name, which declares that we may overwrite it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_store::{self as store, Pool};

use super::read::{find, require_history};
use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::explain::adoption;

/// The file as the job's worker saw it. No other file is replaced under this adoption.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AdoptedFile {
    #[serde(flatten)]
    pub job: JobRef,
    pub name: String,
    pub bytes: i64,
    /// Null if the host could not read the file.
    pub sha256: Option<String>,
}

/// Adopting a file again changes nothing.
pub async fn adopt(pool: &Pool, target: JobRef, by: &str, reason: &str) -> Result<AdoptedFile, OperationError> {
    let job = find(pool, target).await?;
    require_history(pool, &job).await?;
    let refused = |code, why: &str| {
        OperationError::conflict(code, Message::new(format!("{why} Nothing was adopted.")).see(Action::Explain(target)))
    };
    let files = store::adopted_files::blocking_files(pool, job.id).await?;
    let Some(file) = files.into_iter().find(|file| file.job == job.id) else {
        let why = "This job did not record a conflicting file. Only jobs that failed as FinalNameOccupied under a reused \
             name do. If an earlier version of Waybill ran this job, create a new job and adopt the file that it \
             finds.";
        return Err(refused("NothingToAdopt", why));
    };
    if file.adopted_by.is_none() {
        if let Some(why) = adoption::obstacle(&file) {
            return Err(refused("NotAdoptable", why));
        }
        let written = store::adopted_files::adopt(pool, &file, by, reason).await;
        if !written.map_err(|error| OperationError::of_write(error, Action::Explain(target)))? {
            return Err(refused("NothingToAdopt", "The job has changed in the meantime."));
        }
    }
    Ok(AdoptedFile { job: target, name: file.name, bytes: file.bytes, sha256: file.sha256 })
}
