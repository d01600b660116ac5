//! Cutoff 2, the authorization to send. One statement moves the job from Running to Delivering, records the expected
//! file, reserves its final name and writes the event.
//!
//! If a stop request commits first, the authorization is refused. One that commits later is too late. Unlike the
//! attempt's other writes, this one also requires an unexpired lease.

use uuid::Uuid;
use waybill_rules::job::facts::FileFacts;
use waybill_rules::job::names::fold_name;
use waybill_rules::job::status::Status;

use crate::database::boundary::{AskTheRow, Boundary, landed_if};
use crate::database::error::{StoreError, sqlstate};
use crate::database::found::JobSnapshot;
use crate::database::pools::Pool;
use crate::database::write::Write;

const ACT: &str = "authorize_delivery";

/// What a worker asks to deliver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileToAuthorize {
    pub job: Uuid,
    pub attempt: Uuid,
    /// The built file under its final name, relative to the destination's directory.
    pub expected: FileFacts,
    /// Host and port of the partner's server.
    pub endpoint: String,
    /// The final name's directory, as the server resolves it.
    pub directory: String,
    /// The last part of the final name.
    pub last_part: String,
    /// True if this attempt's contract lets another delivery reuse the name once this one is settled. It takes effect
    /// only if the contract in the destination's row says so too.
    pub reused: bool,
}

/// The result of cutoff 2.
#[must_use = "only `Authorized` lets anything leave for the partner"]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authorization {
    /// The job is Delivering, and this attempt owns it.
    Authorized,
    /// A stop request committed first. End the job Stopped.
    StopRecorded,
    /// The attempt owns the job, but its lease has expired. Renew, and try once more.
    LeaseLapsed,
    /// The job belongs to another attempt, or has a status that this attempt did not write. Do not write to it.
    NotOwner(JobSnapshot),
    /// A replacement whose original was corrected or reconciled to Completed. End it `Failed/OriginalDelivered`.
    OriginalCompleted,
    /// Another delivery has reserved the final name. `holder` is its key, unless it belongs to another tenant. End the
    /// job as `Failed/FinalNameOccupied`.
    NameTaken { holder: Option<String> },
    /// This replacement has another destination or final name than an earlier job of the delivery, or would go to
    /// another server or folder than an earlier job whose outcome is unknown. End it as `Failed/BuildFailed`.
    DiffersFromEarlier { destination: Uuid, name: Option<String> },
    /// There is no such job.
    Absent,
}

/// Authorizes an attempt to deliver, and records the number of `rows` that the builder counted. Nothing was written unless
/// it returns `Authorized`.
pub async fn authorize_delivery(
    pool: &Pool,
    delivery: FileToAuthorize,
    rows: Option<u64>,
) -> Result<Authorization, StoreError> {
    let bytes = i64::try_from(delivery.expected.bytes).map_err(|error| StoreError::unreadable(ACT, error))?;
    let place = Place::of(&delivery);
    let detail = serde_json::json!({
        "expected": delivery.expected,
        "rows": rows.and_then(|rows| i64::try_from(rows).ok()), "endpoint": delivery.endpoint, "directory": delivery.directory,
    });
    let FileToAuthorize { job, attempt, ref expected, reused, .. } = delivery;
    let boundary = Boundary {
        act: ACT,
        job,
        tenant: None,
        ask: AskTheRow::Always,
        landed: landed_if(move |found| found.is(Status::Delivering, attempt).then_some(())),
    };
    let (name, sha256, Place { endpoint, directory, folded_name }) =
        (expected.name.clone(), expected.sha256, place.clone());
    let answer = boundary
        .run(pool, async move |mut connection| {
            let row = sqlx::query_file!(
                "src/attempts/authorize_delivery.sql",
                job,
                attempt,
                name,
                bytes,
                sha256.0.as_slice(),
                endpoint,
                directory,
                folded_name,
                reused,
                detail
            )
            .fetch_optional(&mut *connection)
            .await?;
            Ok(row.map(|_| ()))
        })
        .await;
    match answer {
        Ok(Write::Written(())) => Ok(Authorization::Authorized),
        Ok(Write::Absent) => Ok(Authorization::Absent),
        Ok(Write::Refused(found)) => refusal(pool, &delivery, found).await,
        Err(error) if error.code() == Some(sqlstate::FINAL_NAME_HELD) => {
            Ok(Authorization::NameTaken { holder: holder(pool, job, &place).await? })
        }
        Err(error) => Err(error),
    }
}

/// A final name in the form in which names are compared.
#[derive(Clone)]
struct Place {
    endpoint: String,
    directory: String,
    folded_name: String,
}

impl Place {
    fn of(delivery: &FileToAuthorize) -> Self {
        Self {
            endpoint: delivery.endpoint.to_lowercase(),
            directory: fold_name(delivery.directory.trim_end_matches('/')),
            folded_name: fold_name(&delivery.last_part),
        }
    }
}

/// Finds out why the statement refused the authorization.
async fn refusal(pool: &Pool, delivery: &FileToAuthorize, found: JobSnapshot) -> Result<Authorization, StoreError> {
    if !found.is(Status::Running, delivery.attempt) || !found.history_known {
        return Ok(Authorization::NotOwner(found));
    }
    if found.stop_request.is_some() {
        return Ok(Authorization::StopRecorded);
    }
    if found.original == Some(Status::Completed) {
        return Ok(Authorization::OriginalCompleted);
    }
    if found.original.is_some()
        && let Some((destination, name)) = differing(pool, delivery).await?
    {
        return Ok(Authorization::DiffersFromEarlier { destination, name });
    }
    // A renewal may have committed between the refusal and this read. The caller's one retry then succeeds.
    Ok(Authorization::LeaseLapsed)
}

/// Returns the destination and final name of an earlier job of the delivery that this job conflicts with.
async fn differing(pool: &Pool, delivery: &FileToAuthorize) -> Result<Option<(Uuid, Option<String>)>, StoreError> {
    let place = Place::of(delivery);
    let mut connection = pool.acquire(ACT).await?;
    let row = sqlx::query!(
        "-- store::authorize_delivery, after a refusal
         SELECT earlier.destination_id, earlier.expected_file_name
         FROM export_jobs AS job
         JOIN export_jobs AS earlier ON earlier.tenant_id = job.tenant_id AND earlier.delivery_key = job.delivery_key
         LEFT JOIN final_name_uses AS used ON used.job_id = earlier.id
         WHERE job.id = $1
           AND (earlier.destination_id <> job.destination_id
                OR earlier.expected_file_name <> $2
                OR (earlier.status = 'OutcomeUnknown'
                    AND NOT (name_spaces_overlap(used.endpoint, $3) AND used.directory = $4)))
         LIMIT 1",
        delivery.job,
        delivery.expected.name,
        place.endpoint,
        place.directory
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(row.map(|row| (row.destination_id, row.expected_file_name)))
}

/// Returns the key of the delivery that holds the name, unless it belongs to another tenant.
async fn holder(pool: &Pool, job: Uuid, place: &Place) -> Result<Option<String>, StoreError> {
    let mut connection = pool.acquire(ACT).await?;
    sqlx::query_scalar!(
        "-- store::authorize_delivery, after a name was held
         SELECT held.delivery_key
         FROM final_names AS held
         JOIN export_jobs AS job ON job.tenant_id = held.tenant_id
         WHERE job.id = $1 AND name_spaces_overlap(held.endpoint, $2)
           AND (held.directory, held.folded_name) IN (($3, $4), ('', name_digest($3, $4)))",
        job,
        place.endpoint,
        place.directory,
        place.folded_name
    )
    .fetch_optional(&mut *connection)
    .await
    .map_err(|error| StoreError::sort(ACT, error))
}
