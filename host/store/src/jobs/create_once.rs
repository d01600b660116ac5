//! Creates a job under an idempotency key, so that a request that is sent twice creates one job and gets the same
//! response.
//!
//! One statement writes the idempotency key, the job and the stored response, so they commit together or not at all. A
//! refused request therefore leaves its key free, and a crash leaves nothing half done. A concurrent request with the
//! same key waits for the first one for a limited time, and then reports that it is in flight.
//!
//! Idempotency keys belong to a tenant. Two requests are the same if they have the same fingerprint, which is a digest
//! of what the client asked for and of who asked. It leaves out values that the host generates for each request: the
//! job's id, and the delivery key if the client named none.
//!
//! Refusals are not stored, so a request that was refused may succeed when it is sent again.

use std::time::Duration;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;
use waybill_rules::job::facts;

use crate::database::connection::Connection;
use crate::database::error::{StoreError, sqlstate};
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::jobs::create::{self, Creation, CreationDetails, NewJob, RequestKey};

const ACT: &str = "create_once";

/// The value of `idempotency_keys.operation` for this kind of request.
const OPERATION: &str = "create";

/// A creation that its client may send again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyedCreation {
    /// The idempotency key, which the client chooses anew for each job that it wants.
    pub idempotency_key: String,
    pub job: NewJob,
    /// True if the client named the delivery key. A generated key differs on each call, so it is left out of the
    /// fingerprint.
    pub names_delivery_key: bool,
    /// Longest wait for another request that holds the same idempotency key or the same delivery key.
    pub lock_timeout: Duration,
}

/// The job that a request made, whichever of its submissions did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedCreation {
    pub job: Uuid,
    pub delivery_key: String,
}

/// The answer to a keyed creation.
#[must_use = "only the first two answers mean that there is a job"]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CreatedOnce {
    /// This submission made it.
    Created(RecordedCreation),
    /// An earlier submission of the same request made it.
    Again(RecordedCreation),
    /// The key was used for a request of other content. Nothing was written.
    OtherContent {
        /// Who used it.
        used_by: String,
    },
    /// Another request with this key, or with this delivery key, has not ended. Nothing was written; ask again.
    InFlight,
    /// The tenant has a delivery of this delivery key already. Nothing was written.
    KeyTaken,
    /// The tenant has no such destination. Nothing was written.
    NoSuchDestination,
}

/// Creates a job unless this request has made it already.
///
/// After a lost reply, the response stored under the idempotency key is returned, whichever submission of this request
/// wrote it.
pub async fn create_once(
    pool: &Pool,
    request: KeyedCreation,
    from: CreationDetails,
) -> Result<CreatedOnce, StoreError> {
    let asked = Asked::new(&request, &from, from.upload.as_ref().map(|upload| upload.sha256));
    let made = RecordedCreation { job: request.job.id, delivery_key: request.job.delivery_key.clone() };
    let key =
        RequestKey { key: request.idempotency_key, fingerprint: asked.fingerprint, lock_timeout: request.lock_timeout };
    let otherwise = match create::write(pool, request.job, from, Some(key)).await {
        Ok(Creation::Created) => return Ok(CreatedOnce::Created(made)),
        Ok(Creation::KeyTaken) => Ok(CreatedOnce::KeyTaken),
        Ok(Creation::NoSuchDestination) => Ok(CreatedOnce::NoSuchDestination),
        Err(error) if matches!(error.code(), Some(sqlstate::LOCK_NOT_AVAILABLE | sqlstate::UNIQUE_VIOLATION)) => {
            Ok(CreatedOnce::InFlight)
        }
        // If the key cannot be read either, report the original error, because the caller must know that the job may
        // exist.
        Err(lost @ StoreError::MaybeCommitted { .. }) => {
            return answered(pool, &asked).await.ok().flatten().ok_or(lost);
        }
        Err(error) => return Err(error),
    };
    // This submission made no job, but an earlier one may have.
    answered(pool, &asked).await?.map_or(otherwise, Ok)
}

/// Returns the result of an earlier submission of this request, if there was one. `file` is the checksum of the request's
/// finished file. Nothing is written.
pub async fn created_before(
    pool: &Pool,
    request: &KeyedCreation,
    from: &CreationDetails,
    file: Option<facts::Sha256>,
) -> Result<Option<CreatedOnce>, StoreError> {
    answered(pool, &Asked::new(request, from, file)).await
}

/// What is needed to compare a request with the one that has created a job under its idempotency key.
#[derive(Debug, Clone, Copy)]
pub struct EarlierCreation {
    /// The destination that this name stood for then. None if that request had another name, or is from version 0.2.0.
    pub destination: Option<Uuid>,
    /// The size of its file; zero if it had none.
    pub file_bytes: u64,
}

/// None if no job was created under this key.
pub async fn earlier_creation(
    pool: &Pool,
    tenant: Uuid,
    idempotency_key: &str,
    destination_as_typed: &str,
) -> Result<Option<EarlierCreation>, StoreError> {
    let query = sqlx::query!(
        r#"-- store::earlier_creation
           SELECT CASE WHEN answer ->> 'destination_as_typed' = $4 THEN (answer ->> 'destination')::uuid END AS destination,
                  (SELECT bytes FROM deliveries AS key JOIN uploads ON uploads.id = key.upload_id
                   WHERE key.tenant_id = $1 AND key.delivery_key = answer ->> 'delivery_key') AS file_bytes
           FROM idempotency_keys WHERE tenant_id = $1 AND key = $2 AND operation = $3"#,
        tenant,
        idempotency_key,
        OPERATION,
        destination_as_typed
    );
    Ok(run!(pool, "earlier_creation", query.fetch_optional)?.map(|row| EarlierCreation {
        destination: row.destination,
        file_bytes: row.file_bytes.unwrap_or(0).unsigned_abs(),
    }))
}

async fn answered(pool: &Pool, asked: &Asked) -> Result<Option<CreatedOnce>, StoreError> {
    let mut connection = pool.acquire(ACT).await?;
    kept(&mut connection, asked).await.map_err(|error| StoreError::sort(ACT, error))
}

/// The values by which a request is compared with a row of `idempotency_keys`.
#[derive(Clone)]
struct Asked {
    tenant: Uuid,
    key: String,
    fingerprint: [u8; 32],
}

impl Asked {
    fn new(request: &KeyedCreation, from: &CreationDetails, file: Option<facts::Sha256>) -> Self {
        let mut asked = Self {
            tenant: request.job.tenant,
            key: request.idempotency_key.clone(),
            fingerprint: fingerprint(request),
        };
        // These fields change the fingerprint only if one is set, so that keys stored by earlier releases still match.
        if file.is_some() || from.deadline.or(from.not_after).is_some() {
            let more = json!([
                asked.fingerprint,
                file,
                from.deadline.map(time::OffsetDateTime::unix_timestamp),
                from.not_after.map(time::OffsetDateTime::unix_timestamp)
            ]);
            asked.fingerprint = Sha256::digest(more.to_string()).into();
        }
        asked
    }
}

/// Returns the response that the stored idempotency key gives to this request, or `None` if the key is not stored.
async fn kept(connection: &mut Connection, asked: &Asked) -> Result<Option<CreatedOnce>, sqlx::Error> {
    let row = sqlx::query!(
        "-- store::create_once, an earlier submission
         SELECT operation, fingerprint, started_by, answer FROM idempotency_keys WHERE tenant_id = $1 AND key = $2",
        asked.tenant,
        asked.key
    )
    .fetch_optional(connection)
    .await?;
    let Some(row) = row else { return Ok(None) };
    if row.operation != OPERATION || row.fingerprint != asked.fingerprint {
        return Ok(Some(CreatedOnce::OtherContent { used_by: row.started_by }));
    }
    let Some(answer) = row.answer else { return Ok(Some(CreatedOnce::InFlight)) };
    read(&answer)
        .map(|made| Some(CreatedOnce::Again(made)))
        .ok_or_else(|| sqlx::Error::Decode("the recorded answer names no job and no delivery key".into()))
}

fn read(answer: &Value) -> Option<RecordedCreation> {
    let text = |name| answer.get(name).and_then(Value::as_str);
    Some(RecordedCreation { job: text("job")?.parse().ok()?, delivery_key: text("delivery_key")?.to_owned() })
}

/// The SHA-256 of what the client asked for. The tenant is left out, because each tenant has its own keys.
fn fingerprint(request: &KeyedCreation) -> [u8; 32] {
    let NewJob { id: _, tenant: _, destination, scope, not_before, priority, delivery_key, created_by } = &request.job;
    let content = json!({
        "destination": destination,
        "scope": scope,
        "not_before": not_before.map(|time| time.unix_timestamp_nanos().to_string()),
        "priority": priority,
        "delivery_key": request.names_delivery_key.then_some(delivery_key),
        "created_by": created_by,
    });
    let mut text = String::new();
    write_sorted(&content, &mut text);
    Sha256::digest(text.as_bytes()).into()
}

/// Writes a canonical form of the JSON value, with object members sorted by name, whatever order `serde_json` keeps
/// them in.
fn write_sorted(value: &Value, text: &mut String) {
    match value {
        Value::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.sort_by_key(|(name, _)| *name);
            text.push('{');
            for (name, member) in members {
                text.push_str(&Value::from(name.as_str()).to_string());
                text.push(':');
                write_sorted(member, text);
                text.push(',');
            }
            text.push('}');
        }
        Value::Array(items) => {
            text.push('[');
            for item in items {
                write_sorted(item, text);
                text.push(',');
            }
            text.push(']');
        }
        plain => text.push_str(&plain.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> KeyedCreation {
        KeyedCreation {
            idempotency_key: "order 7".to_owned(),
            job: NewJob {
                id: Uuid::new_v4(),
                tenant: Uuid::nil(),
                destination: Uuid::nil(),
                scope: json!({ "region": "emea", "list": ["a", "b"] }),
                not_before: None,
                priority: 0,
                delivery_key: Uuid::new_v4().to_string(),
                created_by: "olga".to_owned(),
            },
            names_delivery_key: false,
            lock_timeout: Duration::from_secs(1),
        }
    }

    #[test]
    fn cre_03_what_the_host_mints_is_no_content_and_what_the_client_says_is() {
        let (first, second) = (request(), request());
        assert_eq!(fingerprint(&first), fingerprint(&second), "other ids and minted keys");
        let changes: [fn(&mut KeyedCreation); 6] = [
            |request| request.job.destination = Uuid::max(),
            |request| request.job.scope = json!({ "region": "emea", "list": ["b", "a"] }),
            |request| request.job.not_before = Some(time::OffsetDateTime::UNIX_EPOCH),
            |request| request.job.priority = 1,
            |request| request.names_delivery_key = true,
            |request| request.job.created_by = "ines".to_owned(),
        ];
        for (number, change) in changes.iter().enumerate() {
            let mut other = request();
            change(&mut other);
            assert_ne!(fingerprint(&first), fingerprint(&other), "change {number}");
        }
    }

    #[test]
    fn the_order_of_members_is_no_content() {
        let text = |value: &str| {
            let mut text = String::new();
            write_sorted(&serde_json::from_str(value).unwrap(), &mut text);
            text
        };
        assert_eq!(text(r#"{"b":{"d":1,"c":null},"a":["x"]}"#), text(r#"{"a":["x"],"b":{"c":null,"d":1}}"#));
        assert_ne!(text(r#"["a","b"]"#), text(r#"["a,b"]"#));
    }
}
