//! What becomes of a delivery after one of its jobs has failed. The SQL function `automatic_retry_outlook` decides it.
//! In the names here, an "order" or "standing order" is a destination's setting for automatic retries.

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
    /// An automatic retry created the latest job.
    pub is_by_order: bool,
    /// A cancellation is recorded for one of the key's jobs.
    pub was_canceled: bool,
    /// The latest job is a replacement that must not be published, because of `newer`.
    pub is_overtaken: bool,
    /// `None` unless the latest job has failed and the destination has automatic retries.
    pub order: Option<AutomaticRetryOutlook>,
    pub newer: Option<NewerDelivery>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub struct AutomaticRetryOutlook {
    pub setting: i64,
    pub verdict: AutomaticRetryVerdict,
}

/// Whether a failed delivery is retried automatically, and if not, why.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AutomaticRetryVerdict {
    /// The next sweep creates a replacement.
    Due,
    /// The retry waits until recovery mode ends.
    Held,
    /// The retry waits for the outcome of a newer delivery with the same file name.
    WaitsForNewer,
    /// The job failed before automatic retries were turned on.
    FailedBefore,
    /// The setting is from before a restore or failover. If it is made again, it covers only later failures.
    NotRenewed,
    Canceled,
    BuildFailed,
    /// The delivery has had all the automatic retries that the setting allows.
    UsedUp,
    TooLate,
    NotReplaceable,
    MayHaveArrived,
    /// A newer file with the same name has superseded this one.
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

impl AutomaticRetryVerdict {
    /// True if the delivery will be retried automatically, or may still be.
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
                      'is_overtaken', is_overtaken(latest),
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

/// Returns those of these jobs that will be retried automatically, or may still be.
pub async fn awaiting_automatic_retry(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::awaiting_automatic_retry
         SELECT id FROM export_jobs AS job WHERE id = ANY ($1) AND pending_automatic_retry(job) IS NOT NULL",
        jobs
    );
    run!(pool, "awaiting_automatic_retry", query.fetch_all)
}
