//! What a list of jobs needs besides their rows, read for a whole page at once.

use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::policy::Conditions;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// A job's destination, and what else can make the job wait.
#[derive(Debug)]
pub struct Circumstances {
    pub job: Uuid,
    pub destination_name: String,
    pub enabled: bool,
    /// What a person has to mend at the destination.
    pub attention: Option<String>,
    pub unreachable: bool,
    /// The destination's rules.
    pub rules: serde_json::Value,
    /// Read only for a queued job.
    pub conditions: Option<Json<Conditions>>,
    /// The job is queued, and was scheduled with another query than the one in force.
    pub query_changed: bool,
}

/// Reads the circumstances of jobs that the caller has looked up in their tenant.
pub async fn circumstances_of(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<Circumstances>, StoreError> {
    let query = sqlx::query_as!(
        Circumstances,
        r#"-- store::circumstances_of
           SELECT job.id AS job, destination.name AS destination_name, destination.enabled, destination.attention_why AS attention,
                  destination.pause_failures > 0 AS "unreachable!", destination.rules,
                  CASE WHEN job.status = 'Queued' THEN job_conditions(job) || name_wait_conditions(job) END AS "conditions: Json<Conditions>",
                  job.status = 'Queued' AND coalesce(
                      (SELECT awaits_query_approval(bound) FROM scheduled_jobs AS bound WHERE bound.job_id = job.id),
                      false) AS "query_changed!"
           FROM export_jobs AS job JOIN destinations AS destination ON destination.id = job.destination_id
           WHERE job.id = ANY ($1)"#,
        jobs
    );
    run!(pool, "circumstances_of", query.fetch_all)
}
