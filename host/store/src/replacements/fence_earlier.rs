//! Before a replacement is sent, its worker removes the temporary file of an earlier attempt, so that this attempt can
//! no longer publish. One statement takes the earlier attempt's reconciliation lease (in `looks`) and records the
//! intention to remove the file. The earlier job may have any status, as long as its attempt is open and passed the
//! publish fence.
//!
//! It is refused if somebody else holds the lease, the earlier attempt is closed, or the replacement's attempt no
//! longer owns its job. The lease is taken even if the checks for that attempt have ended, so that nobody else removes
//! the file meanwhile.

use std::future::ready;
use std::time::Duration;

use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::evidence::Evidence;

use crate::database::boundary::{AskTheRow, Boundary};
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::write::Write;

const ACT: &str = "fence_earlier";

/// A replacement's request to remove the temporary file of an earlier attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FenceRequest {
    /// The replacement and the attempt that delivers it.
    pub job: Uuid,
    pub attempt: Uuid,
    /// The earlier job and its attempt.
    pub earlier_job: Uuid,
    pub earlier_attempt: Uuid,
    pub temporary: String,
    pub worker: String,
    /// The length of the reconciliation lease.
    pub lease: Duration,
    /// The token of that lease.
    pub token: Uuid,
}

/// Records the intention. Without `Written` nothing may be removed.
pub async fn fence_earlier(pool: &Pool, fencing: FenceRequest) -> Result<Write<()>, StoreError> {
    let evidence = Evidence::RemovalIntended { temporary: fencing.temporary.clone() };
    let detail = serde_json::to_value(evidence).map_err(|error| StoreError::unreadable(ACT, error))?;
    let boundary = Boundary {
        act: ACT,
        job: fencing.job,
        tenant: None,
        ask: AskTheRow::AfterALostAnswer,
        // The job's row does not show whether this committed. After a lost reply it is safe not to remove the file.
        landed: Box::new(|_, _| Box::pin(ready(Ok(None)))),
    };
    boundary
        .run(pool, async move |mut connection| {
            let FenceRequest { job, attempt, earlier_job, earlier_attempt, temporary: _, worker, lease, token } =
                fencing;
            let row = sqlx::query_file!(
                "src/replacements/fence_earlier.sql",
                job,
                attempt,
                earlier_job,
                earlier_attempt,
                worker,
                token,
                lease.as_secs_f64(),
                detail
            )
            .fetch_optional(&mut *connection)
            .await?;
            Ok(row.map(|_| ()))
        })
        .await
}

/// Gives back the reconciliation lease of an earlier attempt. Returns false if somebody else held it by then.
pub async fn give_back_look(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    token: Uuid,
) -> Result<bool, StoreError> {
    const ACT: &str = "give_back_look";
    let mut connection = pool.acquire(ACT).await?;
    let written = sqlx::query!(
        "-- store::give_back_look
         UPDATE looks
         SET owner = NULL, token = NULL, expires_at = NULL
         WHERE job_id = $1 AND attempt_id = $2 AND token = $3",
        job,
        attempt,
        token
    )
    .execute(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?
    .rows_affected();
    Ok(written == 1)
}
