//! Creates a job for one export.

use std::time::Duration;

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::delivery_key::KeyPattern;
use waybill_rules::job::facts::Sha256;
use waybill_rules::job::names::{NamePattern, Parts};
use waybill_rules::job::portable_name;
use waybill_store::{self as store, CreatedOnce, Creation, JobFilter, KeyedCreation, NewJob, Pool};

use crate::actions::action::{Action, Input};
use crate::actions::message::Message;
use crate::destinations;
use crate::error::OperationError;
use crate::explain::{Delivery, DeliveryState, Family};
use crate::jobs::job_parameters::require_parameters;
use crate::text::words;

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

/// Creates the job. A request that is repeated with its idempotency key gets its first response, whatever has changed
/// since.
pub async fn create(
    pool: &Pool,
    tenant: Uuid,
    request: CreateRequest,
) -> Result<store::RecordedCreation, OperationError> {
    let result = create_new(pool, tenant, &request).await.map_err(crate::destinations::retirement::explain_refusal);
    if matches!(result, Err(OperationError::Refused(_)))
        && let Some(earlier) = earlier_creation(pool, tenant, &request).await?
    {
        let file = request.from.upload.as_ref().map(|upload| upload.sha256);
        return first_answer(pool, tenant, &request, &earlier, file).await;
    }
    result
}

async fn create_new(
    pool: &Pool,
    tenant: Uuid,
    request: &CreateRequest,
) -> Result<store::RecordedCreation, OperationError> {
    let terms = terms_of(pool, tenant, &request.destination).await?;
    if terms.needs_file && request.from.upload.is_none() {
        return Err(OperationError::invalid(
            "this destination does not build files; upload one with --file, or send it to /v1/files",
        ));
    }
    if request.from.upload.is_none() {
        require_parameters(&request.scope, &terms.required_parameters, &terms.typed_parameters)?;
    }
    let job = new_job(TenantId(tenant), DestinationId(terms.destination), request);
    let made = store::RecordedCreation { job: job.id, delivery_key: job.delivery_key.clone() };
    forbidden_key(request, &terms, &made.delivery_key)?.map_or(Ok(()), Err)?;
    let from =
        store::CreationDetails { destination_as_typed: Some(request.destination.clone()), ..request.from.clone() };
    if request.idempotency_key.is_none() {
        let advice = Message::new("check with `").action(Action::ListJobs { tenant }).text("` before you try again");
        return match store::create(pool, job, from)
            .await
            .map_err(|source| OperationError::CreationUnknown { advice, source })?
        {
            Creation::Created => Ok(made),
            Creation::KeyTaken => Err(key_taken(pool, tenant, &made.delivery_key).await?),
            Creation::NoSuchDestination => Err(no_destination(tenant, &request.destination)),
        };
    }
    let advice = Message::new("repeat it with the same ").input(Input::IdempotencyKey);
    let keyed = keyed(job, request);
    let created = store::create_once(pool, keyed.clone(), from)
        .await
        .map_err(|source| OperationError::CreationUnknown { advice, source })?;
    answer(pool, request, &keyed, created).await
}

/// The request that has already created a job under this one's idempotency key.
pub(super) async fn earlier_creation(
    pool: &Pool,
    tenant: Uuid,
    request: &CreateRequest,
) -> Result<Option<store::EarlierCreation>, OperationError> {
    let Some(key) = &request.idempotency_key else { return Ok(None) };
    Ok(store::earlier_creation(pool, tenant, key, &request.destination).await?)
}

/// Returns the earlier request's result if this request is identical, and otherwise a refusal.
pub(super) async fn first_answer(
    pool: &Pool,
    tenant: Uuid,
    request: &CreateRequest,
    earlier: &store::EarlierCreation,
    file: Option<Sha256>,
) -> Result<store::RecordedCreation, OperationError> {
    let destination = match earlier.destination {
        Some(destination) => destination,
        None => terms_of(pool, tenant, &request.destination).await?.destination,
    };
    let keyed = keyed(new_job(TenantId(tenant), DestinationId(destination), request), request);
    // If a purge has just removed the key, repeating the request creates a job.
    let created = store::created_before(pool, &keyed, &request.from, file).await?.unwrap_or(CreatedOnce::InFlight);
    answer(pool, request, &keyed, created).await
}

fn new_job(TenantId(tenant): TenantId, DestinationId(destination): DestinationId, request: &CreateRequest) -> NewJob {
    NewJob {
        id: Uuid::now_v7(),
        tenant,
        destination,
        scope: request.scope.clone(),
        not_before: request.not_before,
        priority: request.priority,
        delivery_key: request.delivery_key.clone().unwrap_or_else(|| Uuid::new_v4().simple().to_string()),
        created_by: request.by.clone(),
    }
}

fn keyed(job: NewJob, request: &CreateRequest) -> KeyedCreation {
    KeyedCreation {
        idempotency_key: request.idempotency_key.clone().unwrap_or_default(),
        job,
        names_delivery_key: request.delivery_key.is_some(),
        lock_timeout: LOCK_TIMEOUT,
    }
}

async fn answer(
    pool: &Pool,
    request: &CreateRequest,
    keyed: &KeyedCreation,
    created: CreatedOnce,
) -> Result<store::RecordedCreation, OperationError> {
    let (key, tenant) = (&keyed.idempotency_key, keyed.job.tenant);
    match created {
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
        CreatedOnce::KeyTaken => Err(key_taken(pool, tenant, &keyed.job.delivery_key).await?),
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
    let advice = ". If its bundle is new, start a host that has it first, and wait until it reports that the bundle is served. \
         See `waybill doctor` for the bundles that a host has refused";
    OperationError::not_found("NoSuchDestination", destinations::missing(tenant, typed).text(advice))
}

/// Refuses a delivery key that a new job of this destination could not have.
pub async fn check_key(pool: &Pool, tenant: Uuid, destination: &str, key: &str) -> Result<(), OperationError> {
    waybill_rules::job::delivery_key::check_delivery_key(key)
        .map_err(|why| OperationError::invalid(format!("the delivery key {key:?} {why}")))?;
    let terms = terms_of(pool, tenant, destination).await?;
    refusal_of_key(destination, Some(key), &terms, key)?.map_or(Ok(()), Err)
}

pub(super) fn forbidden_key(
    request: &CreateRequest,
    terms: &store::NamingTerms,
    key: &str,
) -> serde_json::Result<Option<OperationError>> {
    refusal_of_key(&request.destination, request.delivery_key.as_deref(), terms, key)
}

/// `given` is the key as a person gave it, or none if it was generated.
pub(super) fn refusal_of_key(
    destination: &str,
    given: Option<&str>,
    terms: &store::NamingTerms,
    key: &str,
) -> serde_json::Result<Option<OperationError>> {
    let keys: Option<KeyPattern> = serde_json::from_value(terms.key_pattern.clone().into())?;
    let name: Option<NamePattern> = serde_json::from_value(terms.final_name.clone().into())?;
    let unwanted = keys
        .filter(|pattern| !pattern.accepts(key))
        .map(|pattern| key_forbidden(destination, given, &pattern.to_string()));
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

fn key_forbidden(destination: &str, given: Option<&str>, pattern: &str) -> OperationError {
    let key = given.map_or_else(|| "a generated one".to_owned(), |key| format!("{key:?}"));
    let text = format!(
        "the destination {destination} accepts only delivery keys that match `{pattern}`, and {key} does not; nothing was created. Set a key that matches with "
    );
    OperationError::conflict("KeyForbidden", Message::new(text).input(Input::DeliveryKey))
}

/// The refusal of a key that is taken. It names the job that has the key.
pub(super) async fn key_taken(pool: &Pool, tenant: Uuid, key: &str) -> Result<OperationError, store::StoreError> {
    let filter = JobFilter { delivery_key: Some(key.to_owned()), ..JobFilter::default() };
    let jobs = store::list_jobs(pool, tenant, &filter.into(), None, store::LARGEST_PAGE).await?.jobs;
    const ANOTHER_KEY: &str = "Use another key, or see that job";
    let refusal = |by: &str, advice: &str, action| {
        let text = format!("the delivery key {key:?} is already used{by}; nothing was created. {advice}: ");
        OperationError::conflict("KeyTaken", Message::new(text).action(action))
    };
    let Some(job) = jobs.iter().find(|job| job.replaces.is_none()) else {
        return Ok(refusal("", ANOTHER_KEY, Action::ListJobs { tenant }));
    };
    let by = format!(" by job {}, which is {}", job.id, words::state(job.status, job.failure_reason));
    let delivery = Delivery::of(job, &Family::read(pool, job).await?);
    let warning = match delivery.state {
        DeliveryState::NotDelivered => None,
        DeliveryState::Partial => Some("The partner may get or already have some of its files.".to_owned()),
        DeliveryState::Unknown => delivery.sentence.or_else(|| Some("The partner may have its file.".to_owned())),
        _ => delivery.sentence,
    };
    let advice = match warning {
        Some(sentence) => format!("{sentence} Use another key only for other data. See that job"),
        None => ANOTHER_KEY.to_owned(),
    };
    Ok(refusal(&by, &advice, Action::Show(job.into()))
        .with("job", job.id.to_string())
        .with("status", job.status.as_str()))
}
