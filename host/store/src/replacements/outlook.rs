//! What becomes of a delivery after one of its jobs has failed. The SQL function `automatic_retry_outlook` decides it.

use serde::Deserialize;
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::job::status::Status;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// The facts about a delivery key that its jobs' rows do not show, all read at one moment.
#[derive(Debug, Clone, Deserialize)]
pub struct DeliveryOutlook {
    /// The key's latest job at that moment, and its status.
    pub latest: Uuid,
    pub latest_status: Status,
    /// A standing order created the latest job.
    pub is_by_order: bool,
    /// A cancellation is recorded for one of the key's jobs.
    pub was_canceled: bool,
    /// The latest job is a replacement that must not be published, because of `newer`.
    pub is_overtaken: bool,
    /// None unless the latest job has failed and a standing order is in force.
    pub order: Option<OrderOutlook>,
    pub newer: Option<NewerDelivery>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub struct OrderOutlook {
    pub standing_order: i64,
    pub verdict: OrderVerdict,
}

/// What a standing order does about a failed delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OrderVerdict {
    /// The next sweep creates a replacement.
    Due,
    /// The order waits for a person after a restore.
    Held,
    /// The order waits for the outcome of a newer delivery under the same file name.
    WaitsForNewer,
    FailedBefore,
    /// The order is from before a restore or failover. Given again, it covers only later failures.
    NotRenewed,
    Canceled,
    BuildFailed,
    UsedUp,
    TooLate,
    NotReplaceable,
    MayHaveArrived,
    Overtaken,
}

/// A newer delivery under the same file name.
#[derive(Debug, Clone, Deserialize)]
pub struct NewerDelivery {
    /// None if it is another tenant's.
    pub delivery_key: Option<String>,
    /// Its file may have arrived. Otherwise it is on its way.
    pub arrived: bool,
}

impl OrderVerdict {
    /// True if the order will replace the delivery, or may still do so.
    pub const fn is_pending(self) -> bool {
        matches!(self, Self::Due | Self::Held | Self::WaitsForNewer)
    }
}

/// Reads the outlook of the delivery that this job belongs to. The job must exist.
pub async fn delivery_outlook(pool: &Pool, job: Uuid) -> Result<DeliveryOutlook, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::delivery_outlook
           SELECT jsonb_build_object(
                      'latest', latest.id,
                      'latest_status', latest.status,
                      'is_by_order', latest.standing_order_id IS NOT NULL,
                      'was_canceled', was_canceled(latest),
                      'is_overtaken', replacement_is_superseded(latest),
                      'order', (SELECT to_jsonb(outlook) FROM automatic_retry_outlook(latest) AS outlook),
                      'newer', (SELECT jsonb_build_object(
                                           'arrived', newer.arrived,
                                           'delivery_key', CASE WHEN job.tenant_id = latest.tenant_id THEN job.delivery_key END)
                                FROM newer_delivery(latest) AS newer JOIN export_jobs AS job ON job.id = newer.newer_job))
                  AS "outlook!: Json<DeliveryOutlook>"
           FROM export_jobs AS latest
           WHERE latest.id = (SELECT other.id FROM export_jobs AS own JOIN export_jobs AS other USING (tenant_id, delivery_key)
                              WHERE own.id = $1 ORDER BY other.created_at DESC, other.id DESC LIMIT 1)"#,
        job
    );
    Ok(run!(pool, "delivery_outlook", query.fetch_one)?.0)
}

/// Those of these jobs that a standing order will replace, or may still replace.
pub async fn awaiting_standing_order(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::awaiting_standing_order
         SELECT id FROM export_jobs AS job WHERE id = ANY ($1) AND pending_automatic_retry(job) IS NOT NULL",
        jobs
    );
    run!(pool, "awaiting_standing_order", query.fetch_all)
}
