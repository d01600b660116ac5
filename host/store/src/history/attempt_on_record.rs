//! Reads everything that is recorded about one attempt. Recovery needs this to check the partner's server before a
//! takeover, and the reconciler for its checks afterwards.

use std::time::Duration;

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::evidence_codes;
use waybill_rules::job::model::{ClaimedJob, Replacement};
use waybill_rules::job::on_record::AttemptOnRecord;
use waybill_rules::job::status::{EventKind, Status};

use crate::database::error::{StoreError, stored};
use crate::database::pools::Pool;
use crate::database::rows::file_facts;
use crate::history::events_of::events_of;

const ACT: &str = "attempt_on_record";

/// Returns `None` unless this is the job's current or last attempt.
pub async fn attempt_on_record(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
) -> Result<Option<AttemptOnRecord>, StoreError> {
    // The elapsed times are read before the events, so that the events cover at least the whole of those times.
    let Some(row) = read(pool, JobId(job), AttemptId(attempt)).await? else { return Ok(None) };
    let (mut evidence, mut weighed) = (Vec::new(), 0);
    let (mut folder, mut publish_intended, mut digests) = (None, None, None);
    for event in events_of(pool, job).await?.into_iter().filter(|event| event.attempt == attempt) {
        let Some(detail) = event.detail else { continue };
        match event.kind {
            EventKind::DeliveryEvidence => evidence.extend(evidence_codes::from_stored(detail)),
            EventKind::PublishIntended => {
                publish_intended = detail.get("form").and_then(|form| serde_json::from_value(form.clone()).ok());
            }
            EventKind::Claimed => digests = serde_json::from_value(detail).ok(),
            EventKind::DeliveryAuthorized => folder = serde_json::from_value(detail).ok(),
            EventKind::Corrected => weighed = evidence.len(),
            EventKind::Reconciled if detail.get("rests_on").is_some_and(|ground| ground == "person") => {
                weighed = evidence.len();
            }
            EventKind::Stopped
            | EventKind::Failed
            | EventKind::Finished
            | EventKind::ReleasedByWorker
            | EventKind::RequeuedByRecovery
            | EventKind::StoppedByRecovery
            | EventKind::AttemptsExhausted
            | EventKind::ResolvedByRecovery
            | EventKind::Reconciled => {}
        }
    }
    let status: Status = stored(ACT, &row.status)?;
    let since = |seconds: Option<f64>| seconds.map(|seconds| Duration::from_secs_f64(seconds.max(0.0)));
    Ok(Some(AttemptOnRecord {
        expected: file_facts(ACT, row.expected_file_name, row.expected_file_bytes, row.expected_file_sha256)?,
        job: ClaimedJob {
            id: job,
            tenant: row.tenant_id,
            attempt,
            attempt_count: row.attempt_count,
            destination: row.destination_id,
            delivery_key: row.delivery_key,
            created_at: row.created_at,
            version: row.version,
            scope: row.scope,
            replacement: match row.replaces_job_id {
                None => None,
                Some(original) => Some(Replacement {
                    original,
                    overwrite_agreed: row.overwrite_agreed,
                    original_expected: file_facts(ACT, row.original_name, row.original_bytes, row.original_sha256)?,
                }),
            },
        },
        folder,
        status,
        publish_intended,
        fenced: row.fenced,
        fences_known: row.fences_known,
        digests,
        evidence,
        weighed,
        since_intended: since(row.since_intended),
        since_settled: if status == Status::Delivering {
            Duration::ZERO
        } else {
            since(row.since_settled).unwrap_or_default()
        },
    }))
}

struct Row {
    tenant_id: Uuid,
    attempt_count: i32,
    version: i32,
    destination_id: Uuid,
    delivery_key: String,
    scope: serde_json::Value,
    created_at: OffsetDateTime,
    replaces_job_id: Option<Uuid>,
    overwrite_agreed: bool,
    original_name: Option<String>,
    original_bytes: Option<i64>,
    original_sha256: Option<Vec<u8>>,
    status: String,
    expected_file_name: Option<String>,
    expected_file_bytes: Option<i64>,
    expected_file_sha256: Option<Vec<u8>>,
    fenced: bool,
    fences_known: bool,
    since_intended: Option<f64>,
    since_settled: Option<f64>,
}

async fn read(pool: &Pool, JobId(job): JobId, AttemptId(attempt): AttemptId) -> Result<Option<Row>, StoreError> {
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_file_as!(Row, "src/history/attempt_on_record.sql", job, attempt)
        .fetch_optional(&mut *connection)
        .await
        .map_err(|error| StoreError::sort(ACT, error))
}
