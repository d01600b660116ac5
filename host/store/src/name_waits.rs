//! The queue of jobs that wait for a reused file name to become free.
//!
//! A job waits while the partner has not collected the previous file with that name, or while an older delivery must
//! use it first. A trigger removes a job from the queue when it ends or is edited.

use std::time::Duration;

use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::policy::UntakenFile;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// True if an older delivery of the same destination must use this name first.
pub async fn has_job_ahead(pool: &Pool, job: Uuid, name: &str) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::job_ahead_for_name
           SELECT job_ahead_for_name(job, $2) IS NOT NULL AS "is_behind!" FROM export_jobs AS job WHERE id = $1"#,
        job,
        name
    );
    run!(pool, "job_ahead_for_name", query.fetch_one)
}

/// Adds the job to the queue for `name`, provided that the attempt still owns the job. `file` is the file that occupies
/// the name, if any. The partner's server is checked for it again after `delay`.
pub async fn join(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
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

/// Records that the file is still on the partner's server. The next check is after `delay`.
pub async fn prolong(pool: &Pool, job: Uuid, delay: Duration) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::prolong_name_wait
         SELECT FROM prolong_name_wait($1, $2)",
        job,
        delay.as_secs_f64()
    );
    run!(pool, "prolong_name_wait", query.execute).map(drop)
}
