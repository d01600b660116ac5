//! Records that a destination is unreachable. The backoff, which the database calls a pause, grows with each failure in
//! a row.
//!
//! Once the delay is over, one job at a time may probe the partner ([`take_probe`](crate::destinations::take_probe)).
//! The backoff ends only when a job reaches the partner ([`clear_pause`](crate::destinations::clear_pause)).

use std::time::Duration;

use uuid::Uuid;
use waybill_rules::ids::{DestinationId, JobId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::destinations::destination_state::seconds;

/// The pause after the first failure; each further one doubles it.
pub const PAUSE_FIRST: Duration = Duration::from_secs(15);
/// The longest pause.
pub const PAUSE_CAP: Duration = Duration::from_mins(15);

/// What a failure to reach the partner meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PauseOutcome {
    /// A new delay begins now.
    Paused { failures: i32, delay: Duration },
    /// The destination was unreachable already, and this job was not its probe. So all attempts that were under way
    /// when the partner went away count as one failure.
    AlreadyPaused,
    /// There is no such destination.
    Absent,
}

/// Records that this job could not reach the partner.
pub async fn pause_destination(
    pool: &Pool,
    DestinationId(destination): DestinationId,
    JobId(job): JobId,
) -> Result<PauseOutcome, StoreError> {
    const ACT: &str = "pause_destination";
    let mut connection = pool.acquire(ACT).await?;
    let row = sqlx::query!(
        r#"-- store::pause_destination
           WITH here AS MATERIALIZED (SELECT clock_timestamp() AS now)
           UPDATE destinations AS destination
           SET pause_failures = destination.pause_failures + 1,
               unreachable_since = here.now,
               unreachable_until = here.now + make_interval(secs => least($4, $3 * 2 ^ least(destination.pause_failures, 30))),
               probe_job_id = NULL,
               probe_until = NULL
           FROM here
           WHERE destination.id = $1
             AND (destination.unreachable_until IS NULL OR destination.unreachable_until <= here.now OR destination.probe_job_id = $2)
           RETURNING destination.pause_failures,
                     extract(epoch FROM destination.unreachable_until - destination.unreachable_since)::float8 AS "delay!""#,
        destination,
        job,
        PAUSE_FIRST.as_secs_f64(),
        PAUSE_CAP.as_secs_f64()
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    if let Some(row) = row {
        return Ok(PauseOutcome::Paused { failures: row.pause_failures, delay: seconds(row.delay) });
    }
    let known = sqlx::query_scalar!(
        r#"-- store::pause_destination, after a refusal
           SELECT EXISTS (SELECT FROM destinations WHERE id = $1) AS "known!""#,
        destination
    )
    .fetch_one(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(if known { PauseOutcome::AlreadyPaused } else { PauseOutcome::Absent })
}

/// Lets no job start at the destination for as long as its server has asked.
pub async fn pause_as_asked(pool: &Pool, destination: Uuid, wait: Duration) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::pause_as_asked
         SELECT FROM pause_as_asked($1, make_interval(secs => $2))",
        destination,
        wait.as_secs_f64()
    );
    crate::database::statement::run!(pool, "pause_as_asked", query.execute).map(drop)
}
