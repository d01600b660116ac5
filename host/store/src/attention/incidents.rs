//! Announces when incidents begin and end, and tracks the mail and chat messages about them.
//!
//! An incident groups problems with a common cause, or the findings of one check, so that a channel gets one message
//! for all of them. See `sql/attention/incidents.sql`.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::problems::FileState;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;
use crate::rows::of_job::AmountSum;

/// The problems that have one cause, or the findings of one of the doctor's checks.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Incident {
    pub id: i64,
    /// How many problems or findings it has.
    pub count: u32,
    /// The state of its problems. Null for findings.
    pub state: Option<FileState>,
    /// How many destinations those problems are at.
    pub destinations: u32,
    /// The first ten of its problems.
    pub files: Vec<IncidentFile>,
    /// The doctor's check. Null for problems.
    pub check: Option<String>,
    /// The first ten of its findings.
    pub findings: Vec<String>,
    /// For the checks `approval` and `small_export`: the first ten files that wait.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub approvals: Vec<AwaitedApproval>,
    /// At its end, how many of its members were `delivered`, `nothing_to_send`, `canceled`, `dismissed` or `acknowledged`.
    pub outcomes: BTreeMap<String, u32>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct IncidentFile {
    pub tenant: Option<Uuid>,
    /// Null while the installation has only one tenant.
    pub tenant_name: Option<String>,
    pub destination: Uuid,
    pub destination_name: String,
    pub job: Option<Uuid>,
    pub delivery_key: Option<String>,
    pub file: Option<String>,
    /// What became of it, once the incident has ended.
    pub outcome: Option<FileState>,
    /// The destination's, if it has one.
    pub time_zone: Option<String>,
    /// When the delivery's original job was created.
    pub created_at: Option<Timestamp>,
}

/// A file or a set that waits for an approval.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AwaitedApproval {
    #[serde(flatten)]
    pub file: IncidentFile,
    pub rows: Option<u64>,
    pub sums: Vec<AmountSum>,
    /// Present if it is small, or has the content of another delivery.
    pub waits_because: Option<String>,
}

/// Closes the problems whose delivery is no longer owed, and then announces incidents. It announces those that have
/// ended, those that have gained no problem for `quiet`, and all that have lasted for `longest`.
pub async fn announce(pool: &Pool, quiet: Duration, longest: Duration) -> Result<(), StoreError> {
    // These are two transactions, so that no host keeps problems locked while it waits for the lock on incidents.
    let query = sqlx::query!(
        "-- store::close_problems
         SELECT FROM close_problems()"
    );
    run!(pool, "close_problems", query.execute)?;
    let query = sqlx::query!(
        "-- store::announce_incidents
         SELECT FROM announce_incidents(make_interval(secs => $1), make_interval(secs => $2))",
        quiet.as_secs_f64(),
        longest.as_secs_f64()
    );
    run!(pool, "announce_incidents", query.execute).map(drop)
}

/// Lists the names of the mail and chat channels that hosts have registered.
pub async fn channels(pool: &Pool) -> Result<Vec<String>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::notify_channels
         SELECT name FROM webhooks WHERE kind = 'notify' AND types <> '{}' ORDER BY name"
    );
    run!(pool, "notify_channels", query.fetch_all)
}

/// Puts a test message into the outbox, and returns its id. `None` if there is no such channel.
pub async fn send_test(pool: &Pool, channel: &str) -> Result<Option<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::send_test_message
         SELECT send_test_message($1)",
        channel
    );
    run!(pool, "send_test_message", query.fetch_one)
}

/// The sending status of a message in the outbox.
#[derive(Debug)]
pub struct Progress {
    pub is_sent: bool,
    pub last_error_code: Option<String>,
    /// The recipients for whom the channel's mail server refused the latest message.
    pub refused_recipients: Vec<String>,
}

pub async fn progress(pool: &Pool, message: Uuid) -> Result<Progress, StoreError> {
    let query = sqlx::query_as!(
        Progress,
        r#"-- store::message_progress
           SELECT finished_at IS NOT NULL AS "is_sent!", last_error_code,
                  ARRAY(SELECT jsonb_object_keys(refused_recipients) FROM webhooks WHERE 'notify:' || name = channel) AS "refused_recipients!"
           FROM outbox_claims WHERE message_id = $1"#,
        message
    );
    run!(pool, "message_progress", query.fetch_one)
}

/// True if this message's channel has yet to send the `incident.opened` message of an incident.
pub async fn has_unsent_opening_message(pool: &Pool, message: Uuid, incident: i64) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::has_unsent_opening_message
           SELECT EXISTS (SELECT FROM outbox_claims JOIN outbox USING (message_id) JOIN events ON events.id = outbox.event_id
                          WHERE channel = (SELECT channel FROM outbox_claims WHERE message_id = $1)
                            AND finished_at IS NULL AND dead_lettered_at IS NULL
                            AND type = 'incident.opened' AND (detail #> '{incident,id}')::bigint = $2) AS "is_unsent!""#,
        message,
        incident
    );
    run!(pool, "has_unsent_opening_message", query.fetch_one)
}

/// Records the recipients for whom a channel's mail server refused the latest message, each with the server's reply.
pub async fn record_refused_recipients(
    pool: &Pool,
    channel: &str,
    refused: &BTreeMap<String, String>,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::record_refused_recipients
         UPDATE webhooks SET refused_recipients = $2 WHERE name = $1",
        channel,
        serde_json::json!(refused)
    );
    run!(pool, "record_refused_recipients", query.execute).map(drop)
}
