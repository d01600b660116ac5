//! Records that a worker has deferred a job on purpose, so that the sweeper counts from the end of that wait.

use std::time::Duration;

use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

pub async fn defer(pool: &Pool, job: Uuid, delay: Duration) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::defer
        UPDATE export_jobs SET woken_at = clock_timestamp() + make_interval(secs => $2) WHERE id = $1 AND status = (SELECT 'Queued')",
        job, delay.as_secs_f64()
    );
    run!(pool, "defer", query.execute).map(drop)
}
