//! The stream of events, and who gets them by webhook. Triggers write the events with the changes that they tell of.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;
use crate::owed::incidents::Incident;
use crate::owed::problems::FileState;

/// A change of a job or destination: the body of a webhook, and the data of a server-sent event.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// `job.queued`, `job.running`, `job.delivering`, `job.ended`, `job.outcome_unknown`, `job.contradicted`,
    /// `job.deadline_missed`, `job.awaits_approval`, `job.answered`, `answer.needs_person`, `destination.needs_attention`,
    /// `schedule.period_open`, `problem.opened`, `problem.closed`, `incident.opened` or `incident.closed`.
    #[serde(rename = "type")]
    pub kind: String,
    pub timestamp: Timestamp,
    #[schemars(with = "EventData")]
    pub data: Json<EventData>,
    #[serde(skip)]
    pub position: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct EventData {
    pub tenant: Uuid,
    pub destination: Uuid,
    pub job: Option<Uuid>,
    pub delivery_key: Option<String>,
    pub status: Option<String>,
    pub failure_reason: Option<String>,
    /// The number of the standing order that will replace this failed job, or may still do so. Do not create a new job then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaits_standing_order: Option<i64>,
    /// The set's own job, if this job is a member that sends one of its files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member_of: Option<Uuid>,
    /// The job whose file this one sends once more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resends: Option<Uuid>,
    /// What contradicts the record, or what needs attention.
    pub why: Option<String>,
    pub destination_name: Option<String>,
    /// The name of the job's file, if it has one by the time when the event is read.
    pub file: Option<String>,
    /// The page of the console that the event is about. Only webhooks have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// The id of the problem that was opened or closed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<Uuid>,
    /// How the file of that problem stands.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<FileState>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incident: Option<Incident>,
    #[serde(flatten)]
    pub answered: AnswerData,
}

/// What `job.answered` and `answer.needs_person` say about a partner's answer.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AnswerData {
    /// The answer's id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<Uuid>,
    /// The name of the answer that needs a person.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer_name: Option<String>,
    /// `unreadable`, or `read` if that answer has a part that is tied to no job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// What all answers to the job's file add up to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<AnswerResult>,
    /// Such as `1,998 of 2,000 accepted`, if the answers show that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted_rows: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_rows: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamHead {
    /// Changes with a restore or failover, after which positions are given again.
    pub history: String,
    pub last: i64,
    pub purged_through: i64,
}

/// Gives the events that have committed their positions, and says where the stream ends now.
pub async fn advance(pool: &Pool) -> Result<StreamHead, StoreError> {
    let query = sqlx::query_as!(
        StreamHead,
        r#"-- store::advance_events
        SELECT left(md5(here.system || '/' || here.timeline), 8) AS "history!", number_events(5000) AS "last!", purged_through
        FROM event_stream, database_history() AS here"#
    );
    run!(pool, "advance_events", query.fetch_one)
}

/// A tenant's events after one position, up to and with another.
pub async fn between(pool: &Pool, tenant: Uuid, after: i64, through: i64) -> Result<Vec<Event>, StoreError> {
    let query = sqlx::query_as!(
        Event,
        r#"-- store::events_between
        SELECT type AS "kind!", recorded_at AS "timestamp!: _", position AS "position!", data AS "data!: _"
        FROM event_data WHERE tenant_id = $1 AND position > $2 AND position <= $3 ORDER BY position"#,
        tenant,
        after,
        through
    );
    run!(pool, "events_between", query.fetch_all)
}

/// The event that an outbox row carries to a webhook, or to mail or chat.
pub async fn of_message(pool: &Pool, message: Uuid) -> Result<Event, StoreError> {
    let query = sqlx::query_as!(
        Event,
        r#"-- store::event_of_message
        SELECT type AS "kind!", recorded_at AS "timestamp!: _", coalesce(position, 0) AS "position!", data AS "data!: _"
        FROM event_data WHERE id = (SELECT event_id FROM outbox WHERE message_id = $1)"#,
        message
    );
    run!(pool, "event_of_message", query.fetch_one)
}

pub async fn announce_contradiction(pool: &Pool, job: Uuid, why: &str) -> Result<(), StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::announce_contradiction
        SELECT announce_contradiction($1, $2)",
        job,
        why
    );
    run!(pool, "announce_contradiction", query.fetch_one).map(drop)
}

/// From now on, events of these types are kept for this channel of the outbox, such as `webhook:erp`.
pub async fn subscribe(pool: &Pool, channel: &str, types: &[String], tenant: Option<Uuid>) -> Result<(), StoreError> {
    let (kind, name) = channel.split_once(':').unwrap_or_default();
    let query = sqlx::query!(
        "-- store::subscribe_webhook
        INSERT INTO webhooks (name, types, tenant_id, kind) VALUES ($1, $2, $3, $4)
        ON CONFLICT (name) DO UPDATE SET types = $2, tenant_id = $3, kind = $4",
        name,
        types,
        tenant,
        kind
    );
    run!(pool, "subscribe_webhook", query.execute).map(drop)
}
