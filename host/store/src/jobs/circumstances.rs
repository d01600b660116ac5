//! What a list of jobs needs besides their rows, read for a whole page at once.

use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::pieces::Pieces;
use waybill_rules::policy::{ClaimObstacles, Conditions};
use waybill_rules::refusal::ApproverRefusal;
use waybill_rules::status::list_facts::ListFacts;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

/// A job's destination, and what else can make the job wait.
#[derive(Debug)]
pub struct Circumstances {
    pub job: Uuid,
    pub destination_name: String,
    /// This and `obstacles` are read only for a queued job.
    pub conditions: Option<Json<Conditions>>,
    pub obstacles: Option<Json<ClaimObstacles>>,
    /// The facts of its delivery, if this job represents the delivery and the job's own status does not already show
    /// its state.
    pub list_facts: Option<Json<ListFacts>>,
    /// Present if an approver has refused this job's file.
    pub refusal: Option<Json<ApproverRefusal>>,
    pub rows: Option<i64>,
    pub pieces: Option<Json<Pieces>>,
    /// When the job that it replaces was created.
    pub original_created_at: Option<Timestamp>,
}

/// Reads the circumstances of jobs that the caller has looked up in their tenant.
pub async fn circumstances_of(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<Circumstances>, StoreError> {
    let query = sqlx::query_as!(
        Circumstances,
        r#"-- store::circumstances_of
           SELECT job.id AS job, destination.name AS destination_name,
                  CASE WHEN job.status = 'Queued' THEN job_conditions(job) END AS "conditions: Json<Conditions>",
                  CASE WHEN job.status = 'Queued' THEN claim_obstacles(job) END AS "obstacles: Json<ClaimObstacles>",
                  -- A canceled job and a run have a `file_state` even where their status implies it.
                  CASE WHEN job.status = 'Canceled' OR own.is_run OR implied.state IS NULL
                       THEN (SELECT facts FROM list_facts(job.tenant_id, job.delivery_key) AS facts,
                                               CAST(facts #>> '{delivery,job}' AS uuid) AS subject
                             WHERE subject = job.id OR subject IN (SELECT id FROM export_jobs WHERE member_of = job.id))
                  END AS "list_facts: Json<ListFacts>",
                  CASE WHEN job.status = 'Canceled' THEN describe_refusal(job) END AS "refusal: Json<ApproverRefusal>",
                  job.row_count AS "rows?",
                  CASE WHEN own.is_run THEN describe_pieces(job) END AS "pieces: Json<Pieces>",
                  (SELECT created_at FROM export_jobs WHERE id = job.replaces_job_id) AS "original_created_at?: Timestamp"
           FROM export_jobs AS job JOIN destinations AS destination ON destination.id = job.destination_id
           CROSS JOIN LATERAL (SELECT last_piece IS NOT NULL AS is_run FROM deliveries
                               WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key OFFSET 0) AS own
           CROSS JOIN implied_state(job.id, job.tenant_id, job.delivery_key, job.status, job.completed_by_pieces) AS implied
           WHERE job.id = ANY ($1)"#,
        jobs
    );
    run!(pool, "circumstances_of", query.fetch_all)
}
