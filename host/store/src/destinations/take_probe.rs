//! Lets one job at a time probe an unreachable destination.

use std::time::Duration;

use waybill_rules::ids::{DestinationId, JobId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;

/// Makes a job the destination's probe, before the job is claimed. Returns false if the destination is not unreachable,
/// its delay is not over, or another job is probing it.
///
/// The job stays the probe for `hold`, which must last until the claim, and then for as long as it runs with a current
/// lease. [`crate::pause_destination()`] and [`crate::clear_pause()`] end the probe.
/// If the attempt ends in another way, another job may
/// become the probe.
pub async fn take_probe(
    pool: &Pool,
    DestinationId(destination): DestinationId,
    JobId(job): JobId,
    hold: Duration,
) -> Result<bool, StoreError> {
    const ACT: &str = "take_probe";
    let mut connection = pool.acquire(ACT).await?;
    let taken = sqlx::query!(
        "-- store::take_probe
         UPDATE destinations AS destination
         SET probe_job_id = $2, probe_until = clock_timestamp() + make_interval(secs => $3)
         WHERE destination.id = $1
           AND destination.unreachable_until <= clock_timestamp()
           AND (destination.probe_job_id IS NULL
                OR destination.probe_job_id = $2
                OR (destination.probe_until <= clock_timestamp()
                    AND NOT EXISTS (SELECT FROM export_jobs AS probing
                                    WHERE probing.id = destination.probe_job_id AND probing.status = 'Running'
                                      AND probing.lease_expires_at > clock_timestamp())))",
        destination,
        job,
        hold.as_secs_f64()
    )
    .execute(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(taken.rows_affected() == 1)
}
