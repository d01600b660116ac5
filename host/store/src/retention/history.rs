//! Purges the history of deliveries that are completely settled: their attempts' events, checks and outbox rows. The
//! jobs' own rows are kept, without their scope.

use std::time::Duration;

use time::OffsetDateTime;
use uuid::Uuid;

use super::owner::{OwnerSession, sort};
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

#[derive(Debug, Clone, Copy)]
pub struct HistoryCursor(OffsetDateTime, Uuid);

pub struct HistoryBatch {
    /// For each job, its row and what was removed, as JSON.
    pub removed: Vec<String>,
    /// Where the next batch starts, or `None` at the end.
    pub next: Option<HistoryCursor>,
}

/// Examines the next `most` delivery keys, and purges those that have nothing unfinished and nothing newer than `age`.
pub async fn purge_history(
    session: &mut OwnerSession,
    age: Duration,
    after: Option<HistoryCursor>,
    most: u16,
) -> Result<HistoryBatch, StoreError> {
    let HistoryCursor(created, id) = after.unwrap_or(HistoryCursor(OffsetDateTime::UNIX_EPOCH, Uuid::nil()));
    // The locks are taken in a separate statement, so that the purge's snapshot includes everything that committed
    // before they were granted.
    let locked = sqlx::query!(
        "-- store::lock_for_purge
        SELECT original.id, original.created_at
        FROM (SELECT id, created_at, tenant_id, delivery_key FROM export_jobs
              WHERE purged_at IS NULL AND replaces_job_id IS NULL
                AND status IN ('Canceled', 'Rejected', 'Stopped', 'Failed', 'Completed')
                AND (created_at, id) > ($1, $2) AND created_at < (SELECT clock_timestamp() - make_interval(secs => $3))
              ORDER BY created_at, id LIMIT $4) AS original
        JOIN export_jobs AS job USING (tenant_id, delivery_key)
        ORDER BY original.created_at, original.id
        FOR UPDATE OF job",
        created,
        id,
        age.as_secs_f64(),
        i64::from(most)
    );
    let locked = locked.fetch_all(&mut session.0).await.map_err(sort)?;
    let originals: Vec<Uuid> = locked.iter().map(|row| row.id).collect();
    let purge = sqlx::query_file_scalar!("src/retention/history.sql", &originals, age.as_secs_f64());
    let removed = purge.fetch_all(&mut session.0).await.map_err(sort)?;
    // This also removes the values of the purged pieces. The last batch has no jobs, and instead handles pieces whose
    // history was purged by version 0.4.0, which left their values.
    let values = sqlx::query!(
        "-- store::purge_piece_values
        SELECT count(purge_piece_value(piece)) FROM (
            SELECT piece FROM export_jobs AS job JOIN deliveries AS piece USING (tenant_id, delivery_key)
            WHERE id = ANY ($1) AND purged_at IS NOT NULL AND piece_value IS NOT NULL
            UNION ALL
            (SELECT piece FROM deliveries AS piece JOIN export_jobs ON id = original_job_id
             WHERE cardinality($1) = 0 AND purged_at IS NOT NULL AND piece_value IS NOT NULL LIMIT 5000)) AS purged",
        &originals
    );
    values.fetch_one(&mut session.0).await.map_err(sort)?;
    Ok(HistoryBatch { removed, next: locked.last().map(|row| HistoryCursor(row.created_at, row.id)) })
}

/// When a job's history was purged, if it was.
pub async fn purged_at(pool: &Pool, job: Uuid) -> Result<Option<Timestamp>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::purged_at
        SELECT purged_at FROM export_jobs WHERE id = $1",
        job
    );
    Ok(run!(pool, "purged_at", query.fetch_optional)?.flatten().map(Timestamp))
}
