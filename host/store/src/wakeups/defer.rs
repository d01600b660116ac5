//! A worker has put a job off on purpose. That is a sign of life, so the sweeper counts from the end of the wait.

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
