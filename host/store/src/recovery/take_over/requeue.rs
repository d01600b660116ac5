//! Running → Queued: the expired attempt was not authorized to send, nobody asked to stop it, and the job has attempts
//! left. The job gets a new wake-up, because the claim deleted the previous one.

use waybill_rules::job::status::EventKind;

use super::TakeOver;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::write::Write;

/// Puts the job back into the queue. This write and a late authorization of the expired attempt cannot both commit.
pub async fn requeue(pool: &Pool, take_over: TakeOver, max_attempts: i32) -> Result<Write<()>, StoreError> {
    let boundary = take_over.boundary("take_over::requeue", EventKind::RequeuedByRecovery, None);
    let TakeOver { job, attempt, run } = take_over;
    boundary
        .run(pool, async move |mut connection| {
            let row = sqlx::query_file!("src/recovery/take_over/requeue.sql", job, attempt, max_attempts, run)
                .fetch_optional(&mut *connection)
                .await?;
            Ok(row.map(|_| ()))
        })
        .await
}
