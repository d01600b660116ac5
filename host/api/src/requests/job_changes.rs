//! Requests to create, edit and cancel a job, and to check the partner's server for its file.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;
use waybill_operations::{JobRef, OperationError, jobs};
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Status;
use waybill_store::{self as store, Timestamp};

use super::fields::{Done, job_tag, read_job_tag};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// Create a job, which delivers one export as one file.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateJob {
    /// The destination's name or id.
    pub destination: String,
    /// The parameters of the export.
    #[serde(default)]
    pub scope: BTreeMap<String, String>,
    /// Identifies the delivery to the partner, and is unique in the tenant. Generated if absent.
    pub delivery_key: Option<String>,
    pub not_before: Option<Timestamp>,
    /// An alert is raised if it is not delivered by then.
    pub deadline: Option<Timestamp>,
    /// The file is not sent after this time.
    pub not_after: Option<Timestamp>,
    /// Higher ones start first.
    #[serde(default)]
    pub priority: i16,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CreatedJob {
    #[serde(flatten)]
    pub job: JobRef,
    pub delivery_key: String,
}

impl Operation for CreateJob {
    type Answer = CreatedJob;
    const ROUTE: Route = Route { status: 201, atomic: true, ..Route::post("job.create", "/jobs", AccessRole::Creator) };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let request = self.checked(context)?;
        let made = jobs::create(&context.pool, context.tenant, request).await?;
        Ok(CreatedJob { job: JobRef { tenant: context.tenant, id: made.job }, delivery_key: made.delivery_key })
    }
}

impl CreateJob {
    fn checked(self, context: &Context) -> Result<jobs::CreateRequest> {
        if let Some(Err(why)) = self.delivery_key.as_deref().map(waybill_rules::job::delivery_key::check_delivery_key) {
            return Err(OperationError::invalid(format!("delivery_key is part of the file's name, but it {why}")));
        }
        if self.not_before.zip(self.not_after).is_some_and(|(first, last)| first.0 >= last.0) {
            return Err(OperationError::invalid("not_after must be later than not_before"));
        }
        if self.deadline.iter().chain(&self.not_after).any(|time| !(2000..9999).contains(&time.0.year())) {
            return Err(OperationError::invalid("deadline and not_after must be in the years 2000 to 9998"));
        }
        Ok(jobs::CreateRequest {
            destination: self.destination,
            scope: self.scope.into_iter().collect(),
            delivery_key: self.delivery_key,
            idempotency_key: context.idempotency_key.clone(),
            not_before: self.not_before.map(|time| time.0),
            priority: self.priority,
            by: context.by(),
            from: store::CreationDetails {
                upload: None,
                destination_as_typed: None,
                deadline: self.deadline.map(|time| time.0),
                not_after: self.not_after.map(|time| time.0),
                origin: Some(context.caller.origin.clone()),
                request_id: Some(context.caller.request_id.clone()),
                trace_parent: waybill_telemetry::trace::current_parent(),
            },
        })
    }
}

/// Create a job for a finished file, which is the body of the request.
///
/// The job exists only once the whole file is stored. The limit is the destination's `output_mib`, 1 GiB by default.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SendFile {
    /// The destination's name or id.
    pub destination: String,
    /// Identifies the delivery to the partner, and is unique in the tenant. Generated if absent.
    pub delivery_key: Option<String>,
    /// The file's SHA-256 in hex. If it does not match, no job is created.
    pub sha256: Option<String>,
    /// Your own name for the file, for display and search. It does not affect the name that the partner sees.
    pub file_name: Option<String>,
    /// For plugins that read it; each as `name=value`.
    #[serde(default)]
    pub scope: Vec<String>,
    pub not_before: Option<Timestamp>,
    /// An alert is raised if it is not delivered by then.
    pub deadline: Option<Timestamp>,
    /// The file is not sent after this time.
    pub not_after: Option<Timestamp>,
    #[serde(default)]
    pub priority: i16,
}

impl Operation for SendFile {
    type Answer = CreatedJob;
    const ROUTE: Route = Route { name: "job.send_file", path: "/files", takes_file: true, ..CreateJob::ROUTE };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let Self { destination, delivery_key, sha256, file_name, scope, not_before, deadline, not_after, priority } =
            self;
        let scope: Option<_> = scope
            .iter()
            .map(|entry| entry.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())))
            .collect();
        let scope = scope.ok_or_else(|| OperationError::invalid("write each scope as name=value"))?;
        let request = CreateJob { destination, scope, delivery_key, not_before, deadline, not_after, priority }
            .checked(context)?;
        let content = context.file.lock().await.take().ok_or_else(|| OperationError::invalid("the file is missing"))?;
        let file = jobs::SentFile { content, sha256, name: file_name };
        let made = jobs::create_with_file(&context.pool, &context.uploads, context.tenant, request, file).await?;
        Ok(CreatedJob { job: JobRef { tenant: context.tenant, id: made.job }, delivery_key: made.delivery_key })
    }
}

/// Edit a queued job.
///
/// Omitted fields are unchanged. Returns 412 if the job was edited or started since you read it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EditJob {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    /// The job's `ETag`.
    pub if_match: String,
    /// A name or an id.
    pub destination: Option<String>,
    /// Replaces the whole scope.
    pub scope: Option<BTreeMap<String, String>>,
    pub not_before: Option<Timestamp>,
    /// Removes `not_before`.
    #[serde(default)]
    pub start_now: bool,
    /// The reason, for the audit log.
    pub reason: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Terms {
    pub job: Uuid,
    pub version: i32,
    pub destination: Uuid,
    #[serde(default)]
    pub destination_name: String,
    /// What it exports: the parameters.
    #[schemars(with = "serde_json::Map<String, Value>")]
    pub scope: Value,
    pub not_before: Option<Timestamp>,
    /// Also the `ETag` header.
    pub etag: String,
}

impl Operation for EditJob {
    type Answer = Done<Terms>;
    const ROUTE: Route =
        Route { method: "PATCH", ..Route::post("job.edit", "/jobs/{job}/terms", AccessRole::Operator) };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let start = match (self.not_before, self.start_now) {
            (Some(_), true) => return Err(OperationError::invalid("not_before and start_now cannot be used together")),
            (Some(time), false) => Some(jobs::StartTime::NotBefore(time.0)),
            (None, now) => now.then_some(jobs::StartTime::Immediately),
        };
        if start.is_none() && self.destination.is_none() && self.scope.is_none() {
            return Err(OperationError::invalid(
                "nothing would change; give destination, scope, not_before or start_now",
            ));
        }
        let (version, _) = read_job_tag(&self.if_match)?;
        let request = jobs::EditRequest {
            version,
            destination: self.destination,
            scope: self.scope.map(Value::from_iter),
            start,
            by: context.by(),
        };
        let (edit, version) = jobs::edit(&context.pool, context.job(&self.job).await?, request).await?;
        let (not_before, etag) = (edit.not_before.map(Timestamp), job_tag(version, Status::Queued.as_str()));
        // The edit is done, so it is answered even if the name cannot be read.
        let state = store::destination_state(&context.pool, edit.destination).await.ok().flatten();
        let destination_name = state.map_or_else(|| edit.destination.to_string(), |state| state.name);
        let terms = Terms {
            job: edit.job,
            version,
            destination: edit.destination,
            destination_name,
            scope: edit.scope,
            not_before,
            etag,
        };
        Ok(Done::new("Changed", format!("version {version} applies now."), terms))
    }
}

/// Cancel a job, if that is still possible.
///
/// 200: the job is canceled. 202: it is running, and was only asked to stop. 409: it is too late, or the job had ended.
/// In all three cases automatic retries of the delivery stop, and one that was already created is canceled if possible.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CancelJob {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    pub reason: Option<String>,
    /// The id under which the request is recorded. By default it is derived from the idempotency key.
    pub request_id: Option<Uuid>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Cancellation {
    pub job: Uuid,
    pub request_id: Uuid,
    #[serde(flatten)]
    pub delivery: jobs::CanceledDelivery,
}

impl Operation for CancelJob {
    type Answer = Done<Cancellation>;
    const ROUTE: Route = Route {
        pending: &["StopRequested", "StopAlreadyRequested"],
        ..Route::post("job.cancel", "/jobs/{job}/cancellations", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = context.job(&self.job).await?;
        let derived = |key| {
            crate::secret::digest(&format!("{} {key}", job.id))
                .first_chunk()
                .map(|bytes| uuid::Builder::from_random_bytes(*bytes).into_uuid())
        };
        let id = self.request_id.or(context.idempotency_key.as_ref().and_then(derived)).unwrap_or_else(Uuid::new_v4);
        let answer = jobs::cancel(&context.pool, job, &cancel_request(context, id, self.reason)).await?;
        let about = Cancellation { job: job.id, request_id: id, delivery: answer.delivery };
        Ok(Done::new(answer.outcome.as_str(), answer.sentence, about))
    }
}

pub(super) fn cancel_request(context: &Context, id: Uuid, reason: Option<String>) -> jobs::CancelRequest {
    let caller = &context.caller;
    jobs::CancelRequest {
        id,
        by: context.by(),
        reason,
        origin: caller.origin.clone(),
        logged_as: caller.request_id.clone(),
    }
}

/// Check the partner's server now for a job's file, or for all files of its set or run.
///
/// Nothing is sent. The events of each file's job show the result once `looking` is false. For a job that is blocked by recovery
/// mode, search its destination instead.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RequestLook {
    /// The job's delivery key, id or id prefix.
    pub job: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DueLook {
    pub job: Uuid,
    /// The jobs whose files will be checked.
    #[serde(default)]
    pub files: Vec<Uuid>,
    /// The events since this time are the result.
    pub requested_at: Timestamp,
}

impl Operation for RequestLook {
    type Answer = Done<DueLook>;
    const ROUTE: Route = Route { status: 202, ..Route::post("job.look", "/jobs/{job}/looks", AccessRole::Operator) };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = context.job(&self.job).await?;
        let requested_at = Timestamp(store::clock(&context.pool).await?);
        let files = jobs::request_look(&context.pool, job, &context.by()).await?;
        Ok(Done::new(
            "Due",
            "The next available host will check the partner's server.",
            DueLook { job: job.id, files, requested_at },
        ))
    }
}
