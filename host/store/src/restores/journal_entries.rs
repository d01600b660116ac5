//! Writes to the journal what the database composes: a file's rows, its publish, its outcome, and people's requests.
//!
//! A pool without a witness has no journal, and then nothing is written.

use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::value::RawValue;
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};

use super::journal::Line;
use super::witness::CommittedFence;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// A page from `journal_requests` with this many lines may have been cut short by its limit on written-off rows, so the
/// next page is fetched at once.
const FEWEST_IN_FULL_PAGE: usize = 15;

/// Writes the digests of the rows in a job's file. Call this before the publish fence, so that nothing slow lies
/// between the fence and the publish.
pub async fn journal_rows(pool: &Pool, JobId(job): JobId, attempt: AttemptId) -> Result<(), StoreError> {
    let Some(witness) = pool.witness() else { return Ok(()) };
    let parts = sqlx::query!(
        r#"-- store::journal_row_parts
           SELECT part AS "name!", batch, chunk FROM journal_row_parts($1)"#,
        job
    );
    let parts = futures::stream::iter(run!(pool, "journal_row_parts", parts.fetch_all)?).map(Ok);
    // The database composes one part while the other is flushed.
    let written = parts.try_for_each_concurrent(2, |part| async move {
        let query = sqlx::query_scalar!(
            r#"-- store::journal_rows
               SELECT journal_rows($1, $2, $3) AS "rows!""#,
            job,
            part.batch,
            part.chunk
        );
        let rows = run!(pool, "journal_rows", query.fetch_one)?;
        witness.journal.append(&[line(JobId(job), attempt, &part.name, rows)?]).await
    });
    written.await
}

/// Writes the entry for a publish, and makes its fence the witness. The caller must not publish unless this succeeds.
pub(crate) async fn journal_publish(
    pool: &Pool,
    fence: &CommittedFence,
    entry: Option<String>,
) -> Result<(), StoreError> {
    let Some((witness, entry)) = pool.witness().zip(entry) else { return Ok(()) };
    witness
        .journal
        .append(&[Line {
            at: Some(fence.at.into()),
            ..line(JobId(fence.job), AttemptId(fence.attempt), "publish", entry)?
        }])
        .await?;
    witness.remember(fence);
    Ok(())
}

pub(crate) async fn journal_outcome(pool: &Pool, JobId(job): JobId, attempt: AttemptId, outcome: String) {
    let Some(witness) = pool.witness() else { return };
    if let Err(error) = async { witness.journal.append(&[line(JobId(job), attempt, "outcome", outcome)?]).await }.await
    {
        tracing::warn!(%job, ?error, "the journal lacks this outcome, so a restore would make it unknown");
    }
}

/// Copies the witness to the journal, before this host publishes anything and so overwrites it. If a host without a
/// journal left that witness, a recovery can then still tell that its publish is in no journal.
pub async fn journal_witness(pool: &Pool) -> Result<(), StoreError> {
    let Some(witness) = pool.witness() else { return Ok(()) };
    let Some(CommittedFence { job, attempt, at }) = witness.read() else { return Ok(()) };
    witness
        .journal
        .append(&[Line { job, attempt, part: "witness".to_owned(), at: Some(at.into()), content: None }])
        .await
}

pub(super) async fn journal_requests(pool: &Pool, journal: Uuid) -> Result<(), StoreError> {
    while copy_requests(pool, journal).await? {}
    Ok(())
}

/// Returns true if more may be waiting.
async fn copy_requests(pool: &Pool, journal: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query!(
        r#"-- store::journal_requests
           SELECT last_id, requests AS "lines!: Json<Vec<Line>>" FROM journal_requests($1)"#,
        journal
    );
    let next = run!(pool, "journal_requests", query.fetch_one)?;
    let Some((witness, last)) = pool.witness().zip(next.last_id) else { return Ok(false) };
    witness.journal.append(&next.lines).await?;
    let query = sqlx::query!(
        "-- store::note_copied_requests
         SELECT FROM note_copied_requests($1, $2)",
        journal,
        last
    );
    run!(pool, "note_copied_requests", query.execute).map(|_| next.lines.len() >= FEWEST_IN_FULL_PAGE)
}

fn line(JobId(job): JobId, AttemptId(attempt): AttemptId, part: &str, content: String) -> Result<Line, StoreError> {
    let content = RawValue::from_string(content).map_err(|error| StoreError::unreadable("journal", error))?;
    Ok(Line { job, attempt, part: part.to_owned(), at: None, content: Some(content) })
}
