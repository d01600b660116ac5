//! Reads the event stream, and stores which channels subscribe to it.
//!
//! Triggers write each event in the transaction of the change that it reports (`sql/events/`). A channel is a webhook,
//! mail or chat.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::answers::AnswerResult;
use waybill_rules::job::status::Status;

use crate::attention::incidents::Incident;
use crate::attention::problems::FileState;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;
use crate::piece_content::{self, PieceContent};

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
    /// The id of the automatic retry that will replace this failed job, or may still do so. Do not create a new job
    /// then.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "awaits_standing_order")]
    pub awaits_automatic_retry: Option<i64>,
    /// The set's own job, if this job is a member that sends one of its files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member_of: Option<Uuid>,
    /// The job of its run, if this job is a piece.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub piece_of: Option<Uuid>,
    /// The job whose file this one sends once more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resends: Option<Uuid>,
    /// What contradicts the recorded outcome, or what needs attention.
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
    /// The state of that problem's file.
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
    /// `unreadable`, or `read` if that answer has a part that matches no job.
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

/// The range of positions that the event stream has. A client's cursor is a history and a position.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamHead {
    /// Identifies the database and its timeline. It changes with a restore or failover, after which positions may be
    /// assigned a second time.
    pub history: String,
    pub last: i64,
    pub purged_through: i64,
    /// The histories before each failover, with the last of their positions that this database has.
    pub earlier: BTreeMap<String, i64>,
}

impl StreamHead {
    /// The cursor of a position.
    pub fn cursor(&self, position: i64) -> String {
        format!("{}-{position}", self.history)
    }

    /// The position of a cursor, if the stream can go on from there without a gap.
    pub fn position(&self, cursor: &str) -> Option<i64> {
        let (history, position) = cursor.split_once('-')?;
        let last = if history == self.history { self.last } else { *self.earlier.get(history)? };
        position.parse().ok().filter(|position| (self.purged_through..=last).contains(position))
    }
}

/// Assigns positions to newly committed events, and returns where the stream ends.
pub async fn advance(pool: &Pool) -> Result<StreamHead, StoreError> {
    let query = sqlx::query!(
        r#"-- store::advance_events
        SELECT left(md5(here.system || '/' || here.timeline), 8) AS "history!", advance_events(5000) AS "last!", purged_through,
               (SELECT jsonb_object_agg(left(md5(past.system || '/' || past.timeline), 8), past.last_position)
                FROM event_timelines AS past
                WHERE past.system = here.system AND past.timeline < here.timeline) AS "earlier: Json<BTreeMap<String, i64>>"
        FROM event_stream, database_history() AS here"#
    );
    run!(pool, "advance_events", query.fetch_one).map(|row| StreamHead {
        history: row.history,
        last: row.last,
        purged_through: row.purged_through,
        earlier: row.earlier.map_or_default(|Json(earlier)| earlier),
    })
}

/// Reads these tenants' events after the position `after`, up to and including `through`.
pub async fn between(pool: &Pool, tenants: &[Uuid], after: i64, through: i64) -> Result<Vec<Event>, StoreError> {
    let query = sqlx::query_as!(
        Event,
        r#"-- store::events_between
        SELECT type AS "kind!", recorded_at AS "timestamp!: _", position AS "position!", data AS "data!: _"
        FROM event_data WHERE tenant_id = ANY ($1) AND position > $2 AND position <= $3 ORDER BY position"#,
        tenants,
        after,
        through
    );
    run!(pool, "events_between", query.fetch_all)
}

/// The event that an outbox row carries to a webhook, or to mail or chat.
pub async fn of_message(pool: &Pool, message: Uuid, pieces: PieceContent) -> Result<Event, StoreError> {
    let query = sqlx::query_as!(
        Event,
        r#"-- store::event_of_message
        SELECT type AS "kind!", recorded_at AS "timestamp!: _", coalesce(position, 0) AS "position!", data AS "data!: _"
        FROM event_data WHERE id = (SELECT event_id FROM outbox WHERE message_id = $1)"#,
        message
    );
    let event = run!(pool, "event_of_message", query.fetch_one)?;
    if pieces == PieceContent::Shown {
        return Ok(event);
    }
    let mut data = serde_json::json!(event.data);
    piece_content::mask_document(pool, &mut data, None).await?;
    let data = serde_json::from_value(data).map_err(|error| StoreError::unreadable("event_of_message", error))?;
    Ok(Event { data, ..event })
}

/// Announces evidence against a job's recorded outcome. Returns false if nothing was announced.
///
/// Unless `is_news` is set, the same contradiction is announced only once. Nothing is announced if the job's status is
/// no longer `judged`, the one with which the caller compared the evidence.
pub async fn announce_contradiction(
    pool: &Pool,
    (job, judged): (Uuid, Status),
    why: &str,
    is_refusal: bool,
    is_news: bool,
) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::announce_contradiction
           SELECT announce_contradiction($1, $2, $3, $4, $5) AS "is_announced!""#,
        job,
        why,
        is_refusal,
        is_news,
        judged.as_str()
    );
    run!(pool, "announce_contradiction", query.fetch_one)
}

/// Withdraws a decision to send the rows of a lost file again, because the file is back, and announces that as a
/// contradiction. Returns false if there was no such decision.
pub async fn heed_reappeared_file(pool: &Pool, job: Uuid, why: &str) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::heed_reappeared_file
           SELECT heed_reappeared_file($1, $2) AS "is_announced!""#,
        job,
        why
    );
    run!(pool, "heed_reappeared_file", query.fetch_one)
}

/// Says which events are put into the outbox for a channel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Subscription {
    /// `webhook`, or `notify` for mail and chat.
    pub kind: &'static str,
    pub name: String,
    pub types: Vec<String>,
    pub tenant: Option<Uuid>,
    /// The addresses, if it is a mail channel.
    pub recipients: Vec<String>,
}

impl Subscription {
    /// The channel of the outbox, such as `webhook:erp`.
    pub fn channel(&self) -> String {
        format!("{}:{}", self.kind, self.name)
    }
}

/// Returns those of these channels that still subscribe to events, or have entries to send. Dead letters do not count.
pub async fn channels_in_use(pool: &Pool, channels: &[String]) -> Result<Vec<String>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::channels_in_use
        SELECT asked.channel AS "channel!" FROM unnest($1::text[]) AS asked (channel)
        WHERE EXISTS (SELECT FROM webhooks WHERE kind || ':' || name = asked.channel AND types <> '{}')
           OR EXISTS (SELECT FROM outbox_claims AS entry
                      WHERE entry.channel = asked.channel AND finished_at IS NULL AND dead_lettered_at IS NULL)"#,
        channels
    );
    run!(pool, "channels_in_use", query.fetch_all)
}

/// Stores these subscriptions, either all or none. They apply to future events. Their names must be distinct.
pub async fn subscribe(pool: &Pool, subscriptions: &[Subscription]) -> Result<(), StoreError> {
    // The rows are written in the order of their names, so that two hosts cannot deadlock.
    let query = sqlx::query!(
        "-- store::subscribe_webhook
        INSERT INTO webhooks (name, types, tenant_id, kind)
        SELECT name, types, tenant, kind FROM jsonb_to_recordset($1) AS given (name text, types text[], tenant uuid, kind text)
        ORDER BY name
        ON CONFLICT (name) DO UPDATE SET types = excluded.types, tenant_id = excluded.tenant_id, kind = excluded.kind,
             refused_recipients = (
                 SELECT coalesce(jsonb_object_agg(key, value), '{}') FROM jsonb_each(webhooks.refused_recipients)
                 WHERE $1 @> jsonb_build_array(jsonb_build_object('name', webhooks.name, 'recipients', ARRAY[key])))",
        serde_json::json!(subscriptions)
    );
    run!(pool, "subscribe_webhook", query.execute).map(drop)
}
