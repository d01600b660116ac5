//! Reads the facts from which `waybill_rules::status` derives the states of a delivery.

use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::status::file_facts::FileFacts;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

#[derive(Debug)]
pub struct StoredFacts {
    /// The job that was asked about.
    pub job: Uuid,
    /// When its history was purged.
    pub purged_at: Option<Timestamp>,
    pub file: Json<FileFacts>,
    /// The delivery's failed jobs whose files have turned out to be at the partner, even if a person has dismissed that
    /// problem.
    pub contradicted: Vec<Uuid>,
    /// The delivery's jobs from before a restore or failover whose possible loss of data nobody has accepted yet.
    pub before_loss: Vec<Uuid>,
    /// The key of a later delivery that may have sent the same data, if this job failed or was canceled. See the SQL
    /// function `later_delivery_like`.
    pub later_delivery: Option<String>,
}

/// Reads the facts about the delivery of each of these jobs.
pub async fn read(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<StoredFacts>, StoreError> {
    let query = sqlx::query_as!(
        StoredFacts,
        r#"-- store::delivery_facts
           SELECT asked.id AS "job!", (job).purged_at AS "purged_at?: Timestamp",
                  delivery_facts((job).tenant_id, main_delivery_key(job)) AS "file!: Json<FileFacts>",
                  contradicted_failures((job).tenant_id, (job).delivery_key) AS "contradicted!",
                  ARRAY(SELECT id FROM export_jobs AS one
                        WHERE tenant_id = (job).tenant_id AND delivery_key = (job).delivery_key AND purged_at IS NULL
                          AND NOT history_is_known(id, known_system, known_timeline, false)) AS "before_loss!",
                  CASE WHEN (job).status IN ('Failed', 'Canceled') THEN later_delivery_like(job) END AS "later_delivery?"
           FROM unnest((SELECT $1::uuid[])) AS asked (id),
                LATERAL (SELECT job FROM export_jobs AS job WHERE id = asked.id OFFSET 0) AS found"#,
        jobs
    );
    run!(pool, "delivery_facts", query.fetch_all)
}
