//! The waits of jobs for transactions that were open in a source at the end of their period.

use std::collections::BTreeMap;
use std::time::Duration;

use sqlx::types::Json;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::period_wait::PeriodWait;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

pub async fn read(pool: &Pool, JobId(job): JobId) -> Result<PeriodWait, StoreError> {
    let query = sqlx::query!(
        r#"-- store::period_wait
           SELECT milliseconds AS "milliseconds!", last_writers AS "last_writers!: Json<BTreeMap<String, i64>>"
           FROM period_wait_of($1)"#,
        job
    );
    Ok(run!(pool, "period_wait", query.fetch_optional)?.map_or_default(|row| PeriodWait {
        waited: Some(Duration::from_millis(row.milliseconds.try_into().unwrap_or_default())),
        last_writers: row.last_writers.0,
    }))
}

/// Begins or continues the job's wait, provided that the attempt still owns the job.
pub async fn note(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    wait: &PeriodWait,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_period_wait
         SELECT FROM note_period_wait($1, $2, $3)",
        job,
        attempt,
        Json(&wait.last_writers) as _
    );
    run!(pool, "note_period_wait", query.execute).map(drop)
}

/// Records that the attempt has built the job's file. If the wait `has_run_out`, the period needs attention.
pub async fn end(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    has_run_out: bool,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::end_period_wait
         SELECT FROM end_period_wait($1, $2, $3)",
        job,
        attempt,
        has_run_out
    );
    run!(pool, "end_period_wait", query.execute).map(drop)
}
