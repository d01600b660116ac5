//! What a list of jobs needs besides their rows, read for a whole page at once.

use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::policy::{ClaimObstacles, Conditions};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// A job's destination, and what else can make the job wait.
#[derive(Debug)]
pub struct Circumstances {
    pub job: Uuid,
    pub destination_name: String,
    /// This and `obstacles` are read only for a queued job.
    pub conditions: Option<Json<Conditions>>,
    pub obstacles: Option<Json<ClaimObstacles>>,
}

/// Reads the circumstances of jobs that the caller has looked up in their tenant.
pub async fn circumstances_of(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<Circumstances>, StoreError> {
    let query = sqlx::query_as!(
        Circumstances,
        r#"-- store::circumstances_of
           SELECT job.id AS job, destination.name AS destination_name,
                  CASE WHEN job.status = 'Queued' THEN job_conditions(job) END AS "conditions: Json<Conditions>",
                  CASE WHEN job.status = 'Queued' THEN claim_obstacles(job) END AS "obstacles: Json<ClaimObstacles>"
           FROM export_jobs AS job JOIN destinations AS destination ON destination.id = job.destination_id
           WHERE job.id = ANY ($1)"#,
        jobs
    );
    run!(pool, "circumstances_of", query.fetch_all)
}
