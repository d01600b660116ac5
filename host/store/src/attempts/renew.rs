//! Renews an attempt's lease. An expired lease can be renewed too, because a slow worker keeps its job until a takeover
//! commits.

use std::time::Duration;

use waybill_rules::ids::{AttemptId, JobId};

use crate::database::error::StoreError;
use crate::database::found;
use crate::database::pools::Pool;
use crate::database::write::Write;

const ACT: &str = "renew";

/// Renews the lease of an attempt that still owns its job, from now on by the database's clock.
///
/// `Refused` or `Absent` means that the attempt has lost the job or has ended. An error says nothing about ownership,
/// so try again at the next interval. A lost reply needs no special handling, because renewing twice is harmless.
pub async fn renew(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    lease: Duration,
) -> Result<Write<()>, StoreError> {
    let mut connection = pool.acquire(ACT).await?;
    let renewed = sqlx::query!(
        "-- store::renew
         UPDATE export_jobs
         SET lease_expires_at = clock_timestamp() + make_interval(secs => $3)
         WHERE id = $1 AND attempt_id = $2 AND status IN ('Running', 'Delivering')",
        job,
        attempt,
        lease.as_secs_f64()
    )
    .execute(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?
    .rows_affected();
    if renewed == 1 {
        return Ok(Write::Written(()));
    }
    Ok(found::read(&mut connection, JobId(job), None).await?.map_or(Write::Absent, Write::Refused))
}
