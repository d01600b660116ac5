//! An approver refuses a kept file, and the next file is compared with it.

use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::refusal::ComparisonWithRefused;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// Refuses a job's kept file, or all files of its set. False if they do not await an approval, and then nothing is changed.
pub async fn refuse(pool: &Pool, job: Uuid, by: &str, reason: &str) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::refuse_file
           SELECT refuse_file($1, $2, $3) AS "is_refused!""#,
        job,
        by,
        reason
    );
    run!(pool, "refuse_file", query.fetch_one)
}

/// Compares what a running job has built with the refused files that concern it. That of its own delivery comes first.
pub async fn compare_with_refused(pool: &Pool, job: Uuid) -> Result<Vec<ComparisonWithRefused>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::compare_with_refused_files
           SELECT compare_with_refused_files($1) AS "comparisons!: Json<Vec<ComparisonWithRefused>>""#,
        job
    );
    Ok(run!(pool, "compare_with_refused_files", query.fetch_one)?.0)
}

/// A job whose file an approver has refused.
pub struct RefusedJob {
    pub id: Uuid,
    pub delivery_key: String,
}

/// Lists the refused files that an approver of this job should know of. That of its own delivery comes first.
pub async fn refused_before(pool: &Pool, job: Uuid) -> Result<Vec<RefusedJob>, StoreError> {
    let query = sqlx::query_as!(
        RefusedJob,
        r#"-- store::refused_jobs_before
           SELECT (job).id AS "id!", (job).delivery_key AS "delivery_key!" FROM refused_jobs_before($1) ORDER BY place"#,
        job
    );
    run!(pool, "refused_jobs_before", query.fetch_all)
}
