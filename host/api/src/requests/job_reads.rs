//! Reading jobs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;
use waybill_operations::attention::states::Badge;
use waybill_operations::explain::{Delivery, DeliveryReceipt, Line, Story};
use waybill_operations::jobs::JobSummary;
use waybill_operations::text::words;
use waybill_operations::{Action, JobRef, Message, OperationError, jobs};
use waybill_rules::job::status::{Role, Status};
use waybill_store::{self as store, Timestamp};

use super::fields::{Limit, Page, job_tag};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// List jobs, newest first.
///
/// Pages neither skip nor repeat a job while others are created.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListJobs {
    /// As in the console: `partner:acme is:failed on:tuesday`, a key, or a file's name.
    pub search: Option<String>,
    /// The time zone of days and times in the search; UTC by default.
    pub time_zone: Option<String>,
    /// Only these states, such as `Queued` or `OutcomeUnknown`.
    #[serde(default)]
    pub status: Vec<String>,
    /// A name or an id.
    pub destination: Option<String>,
    /// The original with this key, and its replacements.
    pub delivery_key: Option<String>,
    pub created_by: Option<String>,
    #[serde(default)]
    pub limit: Limit,
    /// The `next` value of the previous page.
    pub cursor: Option<String>,
}

impl Operation for ListJobs {
    type Answer = Page<JobSummary>;
    const ROUTE: Route = Route::get("job.list", "/jobs").across_tenants();

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let statuses = self
            .status
            .iter()
            .flat_map(|typed| typed.split(','))
            .map(|typed| words::status(typed).map_err(OperationError::invalid));
        let wrong = || OperationError::invalid("the cursor must be the `next` of an earlier page");
        let query = jobs::JobQuery {
            search: self.search,
            time_zone: self.time_zone,
            statuses: statuses.collect::<Result<_>>()?,
            destination: self.destination,
            within: context.destinations().map(<[Uuid]>::to_vec),
            delivery_key: self.delivery_key,
            created_by: self.created_by,
            after: self.cursor.map(|cursor| read_cursor(&cursor).ok_or_else(wrong)).transpose()?,
            limit: self.limit.0,
        };
        let list = jobs::list(&context.pool, &context.tenants, query).await?;
        let next = list.next.map(|last| format!("{}.{}", last.created_at.unix_timestamp_nanos(), last.job.simple()));
        Ok(Page { items: list.jobs, next, understood: list.understood })
    }
}

fn read_cursor(cursor: &str) -> Option<store::JobCursor> {
    let (time, job) = cursor.split_once('.')?;
    let created_at = time::OffsetDateTime::from_unix_timestamp_nanos(time.parse::<u64>().ok()?.into()).ok()?;
    Some(store::JobCursor { created_at, job: job.parse().ok()? })
}

/// Show a job's state and settings.
///
/// Send its `ETag` as `If-Match` with an edit or a correction.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowJob {
    /// The job's delivery key, id or id prefix.
    pub job: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TaggedJob {
    #[serde(flatten)]
    pub job: JobSummary,
    /// Also the `ETag` header.
    pub etag: String,
}

impl Operation for ShowJob {
    type Answer = TaggedJob;
    const ROUTE: Route = Route::get("job.show", "/jobs/{job}");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = jobs::show(&context.pool, context.job(&self.job).await?).await?;
        Ok(TaggedJob { etag: job_tag(job.version, &job.status), job })
    }
}

/// Explain a job: what happened, what the partner can be told, and which actions are possible now.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExplainJob {
    /// The job's delivery key, id or id prefix.
    pub job: String,
}

impl Operation for ExplainJob {
    type Answer = Story;
    const ROUTE: Route = Route::get("job.explain", "/jobs/{job}/explanation");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        Box::pin(Story::read(&context.pool, context.job(&self.job).await?)).await
    }
}

/// Show the receipt of a delivered file: when it went where, and what proves that.
///
/// If a replacement delivered the job's key, the receipt is that job's. 409: no delivery is recorded.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowReceipt {
    /// The job's delivery key, id or id prefix.
    pub job: String,
}

impl Operation for ShowReceipt {
    type Answer = DeliveryReceipt;
    const ROUTE: Route = Route::get("job.receipt", "/jobs/{job}/receipt");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        jobs::receipt(&context.pool, context.job(&self.job).await?).await
    }
}

/// List what has happened to a job, and say whether more is to come.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JobEvents {
    /// The job's delivery key, id or id prefix.
    pub job: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts for clients")]
pub struct JobProgress {
    #[serde(flatten)]
    pub job: JobRef,
    pub destination: Uuid,
    /// Such as `Running` or `Failed/NotDelivered`.
    pub state: String,
    /// The state's display name, such as `Sending` or `Closed`. Programs should use `state` and `delivery`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_name: Option<String>,
    /// The job's current status and the reason for it.
    pub stands: String,
    /// Only a person's correction can still change this job's outcome. A replacement may still deliver its key.
    pub settled: bool,
    /// The status of the whole delivery, including retries. Wait for this before you create another job for the same
    /// data.
    pub delivery: Delivery,
    /// No later check can settle the outcome.
    pub waits_for_a_person: bool,
    /// The receipt's sentence with its warnings, once the file is delivered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receipt: Option<String>,
    /// What a queued job waits for, besides a free host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<jobs::Wait>,
    /// The job cannot continue until someone acts: it needs approval, recovery mode blocks it, its destination needs
    /// attention, or no check can settle its unknown outcome, or that of a file that it waits for.
    #[serde(default)]
    pub needs_a_person: bool,
    /// It is blocked by recovery mode after a restore or failover.
    pub held: bool,
    /// A check of the partner's server is due or in progress.
    pub looking: bool,
    /// The result in the partner API's response to the commit request, if a reader is configured for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit_reply: Option<store::answers::api_results::CommitReply>,
    pub events: Vec<Line>,
}

impl Operation for JobEvents {
    type Answer = JobProgress;
    const ROUTE: Route = Route::get("job.events", "/jobs/{job}/events");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = context.job(&self.job).await?;
        let record = jobs::record(&context.pool, job).await?;
        let commit_reply = if record.job.status == Status::Completed {
            store::answers::api_results::commit_reply(&context.pool, job.id).await?
        } else {
            None
        };
        // The reply may have been read between those two reads.
        let record = if commit_reply.is_some() { jobs::record(&context.pool, job).await? } else { record };
        let (status, wait) = (record.job.status, record.wait().cloned());
        let needs_a_person = record.waits_for_a_person()
            || record.held
            || record.key_in_doubt()
            || wait.as_ref().is_some_and(|wait| wait.needs_a_person)
            || Box::pin(record.waits_for_settling(&context.pool)).await?;
        let state = words::state(status, record.job.failure_reason);
        // Clients poll this route, so the rest of the delivery is read only once the job has ended or needs a person.
        let summary = if status.is_terminal() || needs_a_person {
            Some(Box::pin(jobs::show(&context.pool, job)).await?)
        } else {
            None
        };
        let badge =
            summary.as_ref().filter(|one| one.state == state).map(Badge::of_job).or_else(|| Badge::of_status(&state));
        Ok(JobProgress {
            job,
            destination: record.job.destination,
            state,
            state_name: badge.map(|badge| badge.word.to_owned()),
            stands: record.status(),
            settled: status.is_terminal() && status != Status::OutcomeUnknown,
            delivery: record.delivery(),
            waits_for_a_person: record.waits_for_a_person(),
            receipt: DeliveryReceipt::of(&record)
                .map(|receipt| [vec![receipt.sentence], receipt.warnings].concat().join(" ")),
            wait,
            needs_a_person,
            held: record.held || record.key_in_doubt(),
            looking: record
                .later_looks()
                .is_some_and(|looks| matches!(looks.next, store::ComingLook::Due | store::ComingLook::UnderWay)),
            commit_reply,
            events: record.timeline(&context.pool).await?,
        })
    }
}

/// Download all that is recorded about a job, with its evidence.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DownloadHistory {
    /// The job's delivery key, id or id prefix.
    pub job: String,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct JobHistory {
    pub job: JobSummary,
    /// Creation, edits, cancellations and events, in words.
    pub told: Vec<Line>,
    pub events: Vec<RecordedEvent>,
    /// The latest 500 requests about it.
    pub requests: Vec<RecordedRequest>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RecordedEvent {
    pub attempt: Uuid,
    pub kind: String,
    pub worker: Option<String>,
    pub observed_by: Option<String>,
    /// The evidence or proof, as it is stored.
    pub detail: Option<Value>,
    pub recorded_at: Timestamp,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RecordedRequest {
    pub actor: String,
    pub action: String,
    pub reason: Option<String>,
    pub outcome: Option<String>,
    pub recorded_at: Timestamp,
}

impl Operation for DownloadHistory {
    type Answer = JobHistory;
    const ROUTE: Route = Route::get("job.history", "/jobs/{job}/history");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (pool, job) = (&context.pool, context.job(&self.job).await?);
        let event =
            |store::AttemptEvent { attempt, kind, worker, observed_by, detail, recorded_at, .. }| RecordedEvent {
                attempt,
                kind: kind.to_string(),
                worker,
                observed_by,
                detail,
                recorded_at: recorded_at.into(),
            };
        let request = |store::audit::AuditEntry { actor, action, reason, outcome, recorded_at, .. }| RecordedRequest {
            actor,
            action,
            reason,
            outcome,
            recorded_at,
        };
        let about_the_job = store::audit::AuditFilter {
            tenants: Some(vec![job.tenant]),
            target: Some(job.id.to_string()),
            ..store::audit::AuditFilter::default()
        };
        Ok(JobHistory {
            job: jobs::show(pool, job).await?,
            told: jobs::record(pool, job).await?.timeline(pool).await?,
            events: store::events_of(pool, job.id).await?.into_iter().map(event).collect(),
            requests: store::audit::list(pool, &about_the_job, None, 500)
                .await?
                .into_iter()
                .rev()
                .map(request)
                .collect(),
        })
    }
}

/// Follow events.
///
/// With `Accept: text/event-stream`, the response is a stream of server-sent events, and `Last-Event-ID` replaces
/// `cursor`. Otherwise it contains the events available now. No event is ever inserted behind a cursor.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FollowEvents {
    /// Where to continue: a `next` value, an event's id, or `start` for all stored events. By default, only new events
    /// are returned.
    pub cursor: Option<String>,
    /// Only this job's.
    pub job: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct EventBatch {
    pub items: Vec<StreamedEvent>,
    pub next: String,
    /// False if more events are already available.
    pub caught_up: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StreamedEvent {
    pub id: String,
    #[serde(flatten)]
    pub event: store::events::Event,
}

impl Operation for FollowEvents {
    type Answer = EventBatch;
    const ROUTE: Route = Route { login: Role::Api, ..Route::get("event.follow", "/events").across_tenants() };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        const POSITIONS: i64 = 1000;
        let head = store::events::advance(&context.pool).await?;
        let after = match self.cursor.as_deref() {
            None => head.last,
            Some("start") => head.purged_through,
            Some(cursor) => head.position(cursor).ok_or_else(|| {
                let text = "The stream cannot continue from this cursor: events were purged or lost in a restore or \
                         failover, or the cursor is not from this installation. Reconnect without a cursor, and \
                         read the current states: ";
                let message = match context.tenants[..] {
                    [tenant] => Message::new(text).action(Action::ListJobs { tenant }),
                    _ => Message::new(text).text("list the jobs."),
                };
                OperationError::conflict("CursorLost", message)
            })?,
        };
        let (through, id) = (head.last.min(after + POSITIONS), |position| head.cursor(position));
        let mut events = store::events::between(&context.pool, &context.tenants, after, through).await?;
        events.retain(|event| self.job.is_none() || self.job == event.data.job.map(|job| job.to_string()));
        // An incident may tell of several destinations.
        let is_limited = context.destinations().is_some();
        events.retain(|event| context.sees(event.data.destination) && !(is_limited && event.data.incident.is_some()));
        let items = events.into_iter().map(|event| StreamedEvent { id: id(event.position), event }).collect();
        Ok(EventBatch { items, next: id(through), caught_up: through == head.last })
    }
}
