//! Commits the intention to remove an attempt's temporary file, before the file is removed.
//!
//! It extends the reconciliation lease, so that the removal and its reply fit into it. It is refused if the outcome was
//! settled meanwhile, the lease was lost, or the attempt never passed the publish fence and so cannot have published.

use std::future::ready;
use std::time::Duration;

use waybill_rules::job::evidence::Evidence;

use crate::database::boundary::{AskTheRow, Boundary};
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::write::Write;
use crate::looks::claim_look::DueLook;

const ACT: &str = "intend_removal";

/// Records that this reconciler is about to remove the attempt's temporary file. Without `Written` it must not.
pub async fn intend_removal(
    pool: &Pool,
    look: &DueLook,
    run: &str,
    temporary: &str,
    lease: Duration,
) -> Result<Write<()>, StoreError> {
    let evidence = Evidence::RemovalIntended { temporary: temporary.to_owned() };
    let detail = serde_json::to_value(evidence).map_err(|error| StoreError::unreadable(ACT, error))?;
    let (job, attempt, token, run) = (look.job, look.attempt, look.token, run.to_owned());
    let boundary = Boundary {
        act: ACT,
        job,
        tenant: None,
        ask: AskTheRow::AfterALostAnswer,
        // The job's row does not show whether this committed. After a lost reply it is safe not to remove the file,
        // because the next check starts again.
        landed: Box::new(|_, _| Box::pin(ready(Ok(None)))),
    };
    boundary
        .run(pool, async move |mut connection| {
            let row = sqlx::query_file!(
                "src/looks/intend_removal.sql",
                job,
                attempt,
                token,
                run,
                detail,
                lease.as_secs_f64()
            )
            .fetch_optional(&mut *connection)
            .await?;
            Ok(row.map(|_| ()))
        })
        .await
}
