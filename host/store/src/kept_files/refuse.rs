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
