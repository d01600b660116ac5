//! A new job for one export.

use std::time::Duration;

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::job::delivery_key::KeyPattern;
use waybill_rules::job::names::{NamePattern, Parts};
use waybill_rules::job::portable_name;
use waybill_store::{self as store, CreatedOnce, Creation, JobFilter, KeyedCreation, NewJob, Pool};

use crate::action::{Action, Input};
use crate::error::OperationError;
use crate::message::Message;
use crate::{destinations, words};

/// How long a request waits for another one with the same key that is still in progress.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct CreateRequest {
    /// A name or an id.
    pub destination: String,
    pub scope: serde_json::Value,
    /// Generated if absent.
    pub delivery_key: Option<String>,
    pub idempotency_key: Option<String>,
    pub not_before: Option<OffsetDateTime>,
    pub priority: i16,
    pub by: String,
    pub from: store::CreationDetails,
}

pub async fn create(pool: &Pool, tenant: Uuid, request: CreateRequest) -> Result<store::Made, OperationError> {
    let terms = terms_of(pool, tenant, &request.destination).await?;
    if terms.needs_file && request.from.upload.is_none() {
        return Err(OperationError::invalid(
            "this destination gets only finished files; give one with --file, or send it to /v1/files",
        ));
    }
    let delivery_key = request.delivery_key.clone().unwrap_or_else(|| Uuid::new_v4().simple().to_string());
    let forbidden = forbidden_key(&request, &terms, &delivery_key)?;
    let id = Uuid::now_v7();
    let job = NewJob {
        id,
        tenant,
        destination: terms.destination,
        scope: request.scope,
        not_before: request.not_before,
        priority: request.priority,
        delivery_key: delivery_key.clone(),
        created_by: request.by,
    };
    let Some(key) = request.idempotency_key else {
        forbidden.map_or(Ok(()), Err)?;
        let advice = Message::new("check with `").action(Action::ListJobs { tenant }).text("` before you try again");
        return match store::create_from(pool, job, request.from)
            .await
            .map_err(|source| OperationError::CreationUnknown { advice, source })?
        {
            Creation::Created => Ok(store::Made { job: id, delivery_key }),
            Creation::KeyTaken => Err(key_taken(pool, tenant, &delivery_key).await?),
            Creation::NoSuchDestination => Err(no_destination(tenant, &request.destination)),
        };
    };
    let names_delivery_key = request.delivery_key.is_some();
    let keyed = KeyedCreation { idempotency_key: key.clone(), job, names_delivery_key, lock_timeout: LOCK_TIMEOUT };
    let advice = Message::new("repeat it with the same ").input(Input::IdempotencyKey);
    let answer = match forbidden {
        None => store::create_once_from(pool, keyed, request.from)
            .await
            .map_err(|source| OperationError::CreationUnknown { advice, source })?,
        // A request that made its job before the partner had such a pattern keeps its answer.
        Some(refusal) => store::created_before(pool, &keyed).await?.ok_or(refusal)?,
    };
    match answer {
        CreatedOnce::Created(made) | CreatedOnce::Again(made) => Ok(made),
        CreatedOnce::OtherContent { used_by } => {
            let text = format!(
                "{used_by} already used the idempotency key {key:?} for a different request; nothing was created. Use a new key, or repeat that request unchanged"
            );
            Err(OperationError::conflict("OtherContent", Message::new(text)))
        }
        CreatedOnce::InFlight => {
            let text = format!(
                "another request with the idempotency key {key:?} or this delivery key is still in progress; nothing was created. Repeat the command"
            );
            Err(OperationError::try_again("InFlight", Message::new(text)))
        }
        CreatedOnce::KeyTaken => Err(key_taken(pool, tenant, &delivery_key).await?),
        CreatedOnce::NoSuchDestination => Err(no_destination(tenant, &request.destination)),
    }
}

pub(super) async fn terms_of(pool: &Pool, tenant: Uuid, typed: &str) -> Result<store::NamingTerms, OperationError> {
    let mut terms = store::naming_terms(pool, tenant, typed).await?;
    if terms.is_none()
        && let Some(id) = destinations::resolve(pool, tenant, typed).await?
    {
        terms = store::naming_terms(pool, tenant, &id.to_string()).await?;
    }
    terms.ok_or_else(|| no_destination(tenant, typed))
}

fn no_destination(tenant: Uuid, typed: &str) -> OperationError {
    let advice =
        ". If its bundle is new, start a host that has it first, and wait until it reports that the bundle is served";
    OperationError::not_found("NoSuchDestination", destinations::missing(tenant, typed).text(advice))
}

pub(super) fn forbidden_key(
    request: &CreateRequest,
    terms: &store::NamingTerms,
    key: &str,
) -> serde_json::Result<Option<OperationError>> {
    let keys: Option<KeyPattern> = serde_json::from_value(terms.key_pattern.clone().into())?;
    let name: Option<NamePattern> = serde_json::from_value(terms.final_name.clone().into())?;
    let unwanted =
        keys.filter(|pattern| !pattern.accepts(key)).map(|pattern| key_forbidden(request, &pattern.to_string()));
    Ok(unwanted.or(name.and_then(|name| unportable(&name, key))))
}

/// The refusal of a key that would make a name which the contract does not allow.
fn unportable(pattern: &NamePattern, key: &str) -> Option<OperationError> {
    portable_name::problem(&pattern.example(Parts { key, ..Parts::default() })).map(|why| {
        let text = format!(
            "with the key {key:?} the file's name {why}; nothing was created. Use another key, or, {}",
            portable_name::REMEDY
        );
        OperationError::conflict("KeyForbidden", Message::new(text))
    })
}

fn key_forbidden(request: &CreateRequest, pattern: &str) -> OperationError {
    let key = request.delivery_key.as_ref().map_or_else(|| "a generated one".to_owned(), |key| format!("{key:?}"));
    let text = format!(
        "the destination {} accepts only delivery keys that match `{pattern}`, and {key} does not; nothing was created. Set a key that matches with ",
        request.destination
    );
    OperationError::conflict("KeyForbidden", Message::new(text).input(Input::DeliveryKey))
}

/// The refusal that names the job with this key.
async fn key_taken(pool: &Pool, tenant: Uuid, key: &str) -> Result<OperationError, store::StoreError> {
    let filter = JobFilter { delivery_key: Some(key.to_owned()), ..JobFilter::default() };
    let jobs = store::list_jobs(pool, tenant, &filter, None, store::LARGEST_PAGE).await?.jobs;
    let refusal = |by: &str, action| {
        let text = format!(
            "the delivery key {key:?} is already used{by}; nothing was created. Use another key, or see that job: "
        );
        OperationError::conflict("KeyTaken", Message::new(text).action(action))
    };
    let Some(job) = jobs.iter().find(|job| job.replaces.is_none()) else {
        return Ok(refusal("", Action::ListJobs { tenant }));
    };
    let by = format!(" by job {}, which is {}", job.id, words::state(job.status, job.failure_reason));
    Ok(refusal(&by, Action::Show(job.into())).with("job", job.id.to_string()).with("status", job.status.as_str()))
}
