//! Records evidence of what an attempt did and saw on the partner's server. This never changes the job's status, so
//! even an attempt that has lost its job may record evidence.

use std::future::ready;

use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::evidence::Evidence;
use waybill_rules::job::evidence_codes;

use crate::database::boundary::{AskTheRow, Boundary};
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::storable;
use crate::database::write::Write;

const ACT: &str = "append_evidence";

/// Appends evidence to an attempt. Returns `Written` with the event's id, or `Refused` if the job never had this
/// attempt. Repeating the call after a lost reply may store the evidence twice, which does not affect any verdict.
pub async fn append_evidence(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    observed_by: &str,
    evidence: &Evidence,
) -> Result<Write<i64>, StoreError> {
    let detail =
        storable::document(evidence_codes::to_stored(evidence).map_err(|error| StoreError::unreadable(ACT, error))?);
    let observed_by = observed_by.to_owned();
    let boundary = Boundary {
        act: ACT,
        job,
        tenant: None,
        ask: AskTheRow::AfterALostAnswer,
        // The job's row does not show whether evidence was appended, so after a lost reply the result stays unknown.
        landed: Box::new(|_, _| {
            let source = "the job's row does not tell".into();
            Box::pin(ready(Err(StoreError::MaybeCommitted { act: ACT, source })))
        }),
    };
    boundary
        .run(pool, async move |mut connection| {
            sqlx::query_scalar!(
                "-- store::append_evidence
                 INSERT INTO export_attempt_events (job_id, attempt_id, kind, observed_by, detail, recorded_at)
                 SELECT claimed.job_id, claimed.attempt_id, 'DeliveryEvidence', $3, $4, clock_timestamp()
                 FROM export_attempt_events AS claimed
                 WHERE claimed.job_id = $1 AND claimed.attempt_id = $2 AND claimed.kind = 'Claimed'
                 RETURNING id",
                job,
                attempt,
                observed_by,
                detail
            )
            .fetch_optional(&mut *connection)
            .await
        })
        .await
}
