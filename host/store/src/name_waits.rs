//! The line of jobs that wait for a reused name. A trigger takes a job out of it.

use std::time::Duration;

use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::policy::UntakenFile;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// True if an older job of the same destination waits for this name.
pub async fn has_job_ahead(pool: &Pool, job: Uuid, name: &str) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::job_ahead_for_name
           SELECT job_ahead_for_name(job, $2) IS NOT NULL AS "is_behind!" FROM export_jobs AS job WHERE id = $1"#,
        job,
        name
    );
    run!(pool, "job_ahead_for_name", query.fetch_one)
}

/// Puts the job into the line, while the attempt owns it. `file` is looked for again after `delay`.
pub async fn join(
    pool: &Pool,
    job: Uuid,
    attempt: Uuid,
    name: &str,
    file: Option<&UntakenFile>,
    delay: Duration,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::wait_for_name
         SELECT FROM wait_for_name($1, $2, $3, $4, $5)",
        job,
        attempt,
        name,
        file.map(Json) as _,
        delay.as_secs_f64()
    );
    run!(pool, "wait_for_name", query.execute).map(drop)
}

/// Records that the file is still there. It is looked for again after `delay`.
pub async fn prolong(pool: &Pool, job: Uuid, delay: Duration) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::prolong_name_wait
         SELECT FROM prolong_name_wait($1, $2)",
        job,
        delay.as_secs_f64()
    );
    run!(pool, "prolong_name_wait", query.execute).map(drop)
}
