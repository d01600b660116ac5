//! The publish fence: the last write before the first request that could create the final name.
//!
//! The fence updates the job's row, so that a takeover that was waiting for the row evaluates its conditions again. If
//! the fence only locked the row, both could commit.
//!
//! `Written` permits one publish, and is returned only after the host's journal has been flushed. If the write is
//! refused, nothing may be sent. That happens if a takeover came first, the job is in recovery mode, its delivery is
//! known to have arrived, a newer file has its name, its `not_after` time has passed, or the fence was already passed.

use waybill_rules::api::KeptFields;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::evidence::PublishForm;
use waybill_rules::job::status::Status;

use crate::database::boundary::{AskTheRow, Boundary};
use crate::database::connection::Connection;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::storable;
use crate::database::write::Write;
use crate::restores::journal_entries::journal_publish;
use crate::restores::witness::CommittedFence;

/// Records that this attempt is about to publish in this form. After a lost reply, the job's row shows whether the
/// write committed, because only this attempt can set the fence, and only once.
pub async fn intend_publish(
    pool: &Pool,
    job: JobId,
    attempt: AttemptId,
    form: PublishForm,
) -> Result<Write<()>, StoreError> {
    intend_publish_with(pool, job, attempt, form, &KeptFields::default()).await
}

/// Like [`intend_publish`]. What an API has replied so far goes into the event, and so into the journal.
pub async fn intend_publish_with(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    form: PublishForm,
    kept: &KeptFields,
) -> Result<Write<()>, StoreError> {
    let detail = if *kept == KeptFields::default() {
        serde_json::json!({ "form": form })
    } else {
        storable::document(serde_json::json!({ "form": form, "api": kept }))
    };
    let boundary = Boundary {
        act: "intend_publish",
        job,
        tenant: None,
        // Not `Always`, because an attempt that calls this twice must not be permitted to publish twice.
        ask: AskTheRow::AfterALostAnswer,
        landed: Box::new(move |connection, found| {
            Box::pin(async move {
                if !(found.is(Status::Delivering, attempt) && found.publish_intended) {
                    return Ok(None);
                }
                committed(connection, JobId(job), AttemptId(attempt)).await.map(Some)
            })
        }),
    };
    let write = boundary
        .run(pool, async move |mut connection| {
            sqlx::query_as!(
                Fenced,
                "-- store::intend_publish
                 -- Whoever records an earlier delivery of the key waits for this lock, or is waited for.
                 WITH earlier AS MATERIALIZED (
                     SELECT other.status
                     FROM export_jobs AS own
                     JOIN export_jobs AS other USING (tenant_id, delivery_key)
                     WHERE own.id = $1 AND other.id <> own.id
                       -- An original that has not ended is the only job of its key.
                       AND (SELECT replaces_job_id FROM export_jobs WHERE id = $1) IS NOT NULL
                     FOR SHARE OF other),
                 intended AS (
                     UPDATE export_jobs
                     SET publish_intended_at = clock_timestamp()
                     WHERE id = $1 AND attempt_id = $2 AND status = (SELECT 'Delivering') AND publish_intended_at IS NULL
                       AND NOT EXISTS (SELECT FROM earlier WHERE earlier.status = 'Completed')
                       AND NOT is_overtaken(export_jobs)
                       AND NOT EXISTS (SELECT FROM deliveries AS key
                                       WHERE (key.tenant_id, key.delivery_key) = (export_jobs.tenant_id, export_jobs.delivery_key)
                                         AND key.not_after < clock_timestamp()
                                         AND (replaces_job_id IS NULL OR standing_order_id IS NOT NULL))
                     RETURNING id, attempt_id, claimed_by, publish_intended_at)
                 INSERT INTO export_attempt_events (job_id, attempt_id, kind, worker_id, detail, recorded_at)
                 SELECT id, attempt_id, 'PublishIntended', claimed_by, $3, publish_intended_at FROM intended
                 RETURNING recorded_at AS at, journal_entry(job_id, detail) AS entry",
                job,
                attempt,
                detail
            )
            .fetch_optional(&mut *connection)
            .await
        })
        .await?;
    let Write::Written(Fenced { at, entry }) = write else { return Ok(write.map(drop)) };
    journal_publish(pool, &CommittedFence { job, attempt, at }, entry).await.map(Write::Written)
}

/// Writes to the journal a fence that has committed, although its reply was lost.
pub async fn witness_fence(pool: &Pool, JobId(job): JobId, AttemptId(attempt): AttemptId) -> Result<(), StoreError> {
    let Fenced { at, entry } =
        committed(&mut *pool.acquire("witness_fence").await?, JobId(job), AttemptId(attempt)).await?;
    journal_publish(pool, &CommittedFence { job, attempt, at }, entry).await
}

struct Fenced {
    at: time::OffsetDateTime,
    entry: Option<String>,
}

async fn committed(
    connection: &mut Connection,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
) -> Result<Fenced, StoreError> {
    sqlx::query_as!(
        Fenced,
        "-- store::witness_fence
         SELECT recorded_at AS at, journal_entry(job_id, detail) AS entry FROM export_attempt_events
         WHERE job_id = $1 AND attempt_id = $2 AND kind = 'PublishIntended'",
        job,
        attempt
    )
    .fetch_one(connection)
    .await
    .map_err(|error| StoreError::sort("witness_fence", error))
}
