//! What a list of jobs needs besides their rows, read for a whole page at once.

use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::pieces::Pieces;
use waybill_rules::policy::{ClaimObstacles, Conditions};
use waybill_rules::refusal::ApproverRefusal;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;
use crate::owed::problems::StoredState as FileState;

/// A job's destination, and what else can make the job wait.
#[derive(Debug)]
pub struct Circumstances {
    pub job: Uuid,
    pub destination_name: String,
    /// This and `obstacles` are read only for a queued job.
    pub conditions: Option<Json<Conditions>>,
    pub obstacles: Option<Json<ClaimObstacles>>,
    /// The state of its delivery, if this job represents the delivery and the job's own status does not already show
    /// that state.
    pub file_state: Option<FileState>,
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
                  -- As in files_due, the test spares most jobs the whole rule.
                  CASE WHEN job.status NOT IN ('Completed', 'Queued') OR own.is_run
                            OR (SELECT true FROM problems WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key LIMIT 1)
                            OR (SELECT true FROM row_batches WHERE job_id = job.id AND has_debts LIMIT 1)
                            OR (SELECT true FROM unread_results WHERE job_id = job.id LIMIT 1)
                       THEN (SELECT now.state FROM state_with_pieces(job.tenant_id, job.delivery_key) AS now
                             WHERE now.job = job.id OR now.job IN (SELECT id FROM export_jobs WHERE member_of = job.id))
                  END AS "file_state?: FileState",
                  CASE WHEN job.status = 'Canceled' THEN describe_refusal(job) END AS "refusal: Json<ApproverRefusal>",
                  job.row_count AS "rows?",
                  CASE WHEN own.is_run THEN describe_pieces(job) END AS "pieces: Json<Pieces>",
                  (SELECT created_at FROM export_jobs WHERE id = job.replaces_job_id) AS "original_created_at?: Timestamp"
           FROM export_jobs AS job JOIN destinations AS destination ON destination.id = job.destination_id
           CROSS JOIN LATERAL (SELECT last_piece IS NOT NULL AS is_run FROM deliveries
                               WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key OFFSET 0) AS own
           WHERE job.id = ANY ($1)"#,
        jobs
    );
    run!(pool, "circumstances_of", query.fetch_all)
}
