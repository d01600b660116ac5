//! What is recorded about the other attempts that could have written the same final name.
//!
//! Reading jobs is enough for that. A job passes cutoff 2 at most once, and an attempt that went back to the queue was
//! never authorized, so the file of every authorized attempt is in its job's row. If a restore may have lost part of a
//! job's history, the job is assumed to have possibly passed cutoff 2 and the publish fence.

use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::names::fold_name;
use waybill_rules::job::on_record::KeyHistory;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::rows::file_facts;

const ACT: &str = "key_history";

/// A final name as cutoff 2 will compare it, for an attempt that has not crossed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FinalPlace<'a> {
    /// Host and port of the partner's server.
    pub endpoint: &'a str,
    /// The final name's directory, as the server resolves it.
    pub directory: &'a str,
    /// The last part of the final name.
    pub last_part: &'a str,
}

/// Reads the history for an attempt that has crossed cutoff 2, which recorded where its final name lies.
pub async fn key_history(pool: &Pool, job: JobId, attempt: AttemptId) -> Result<KeyHistory, StoreError> {
    read(pool, job, attempt, None).await
}

/// Reads the history for an attempt that is about to ask for this final name at cutoff 2.
pub async fn key_history_at(
    pool: &Pool,
    job: JobId,
    attempt: AttemptId,
    place: FinalPlace<'_>,
) -> Result<KeyHistory, StoreError> {
    read(pool, job, attempt, Some(place)).await
}

async fn read(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    place: Option<FinalPlace<'_>>,
) -> Result<KeyHistory, StoreError> {
    let mut connection = pool.acquire(ACT).await?;
    let rows = sqlx::query_file!(
        "src/history/key_history.sql",
        job,
        attempt,
        place.map(|place| place.endpoint.to_lowercase()),
        place.map(|place| fold_name(place.directory.trim_end_matches('/'))),
        place.map(|place| fold_name(place.last_part))
    )
    .fetch_all(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    let mut history = KeyHistory::default();
    // The rows are sorted newest first, so the first one that was published is the last file delivered under the name.
    for row in rows {
        let file = file_facts(ACT, row.expected_file_name, row.expected_file_bytes, row.expected_file_sha256)?;
        if row.same_key {
            history.past_fence += u32::from(row.may_have_arrived || row.may_be_lost);
        }
        if row.other_name_user && row.published && history.last.is_none() {
            history.last.clone_from(&file);
        }
        if row.other && (row.may_have_arrived || row.may_be_lost) {
            history.others.push(file);
        } else if !row.other && row.may_be_lost {
            // An earlier attempt of this very job may be among what was lost.
            history.others.push(None);
        }
    }
    Ok(history)
}
