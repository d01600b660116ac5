//! Reads the facts from which `waybill_rules::status` derives the states of a delivery.

use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::status::file_facts::FileFacts;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

#[derive(Debug)]
pub struct StoredFacts {
    pub file: Json<FileFacts>,
    /// The key's failed jobs whose files have turned out to be at the partner. A dismissal does not change that.
    pub contradicted: Vec<Uuid>,
    /// The key's jobs that are older than a restore or failover which nobody has accepted yet.
    pub before_loss: Vec<Uuid>,
    /// Present only for a job that has ended without a delivery. See the SQL function `later_delivery_like`.
    pub later_delivery: Option<String>,
}

/// Reads the facts about the delivery of a job.
pub async fn read(pool: &Pool, job: Uuid) -> Result<StoredFacts, StoreError> {
    let query = sqlx::query_as!(
        StoredFacts,
        r#"-- store::delivery_facts
           SELECT delivery_facts(job.tenant_id, owed_key(job)) AS "file!: Json<FileFacts>",
                  contradicted_failures(job.tenant_id, job.delivery_key) AS "contradicted!",
                  ARRAY(SELECT id FROM export_jobs AS one
                        WHERE tenant_id = job.tenant_id AND delivery_key = job.delivery_key AND purged_at IS NULL
                          AND NOT history_is_known(id, known_system, known_timeline, false)) AS "before_loss!",
                  CASE WHEN status IN ('Failed', 'Canceled') THEN later_delivery_like(job) END AS "later_delivery?"
           FROM export_jobs AS job WHERE id = $1"#,
        job
    );
    run!(pool, "delivery_facts", query.fetch_one)
}
