//! Reads the installation's health figures and open concerns, for the metrics and for `waybill doctor`.

use serde::Deserialize;
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::attention::AttentionKind;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

#[derive(Debug, Default, Deserialize)]
pub struct Health {
    /// The installation is in recovery mode, after a restore or failover.
    pub held: bool,
    /// Settings of the server that should be on, and are off.
    pub unsafe_settings: Vec<String>,
    /// The whole database takes no writes.
    pub is_read_only: bool,
    /// The recipients for whom a mail server refused the latest message.
    pub refused_recipients: Vec<RefusedRecipient>,
    /// The tokens that have been used, have expired or will within 14 days, and have not been replaced by a newer one.
    pub expiring_tokens: Vec<ExpiringToken>,
    pub destinations: Vec<DestinationHealth>,
    pub channels: Vec<ChannelHealth>,
}

#[derive(Debug, Deserialize)]
pub struct RefusedRecipient {
    pub address: String,
    pub channel: String,
    /// What the mail server said.
    pub reply: String,
}

#[derive(Debug, Deserialize)]
pub struct ExpiringToken {
    pub id: Uuid,
    pub name: String,
    pub expires_at: crate::Timestamp,
    pub has_expired: bool,
}

#[derive(Debug, Default, Deserialize)]
pub struct DestinationHealth {
    pub id: Uuid,
    pub name: String,
    /// Its name, or its id if it has none.
    pub tenant: String,
    pub enabled: bool,
    pub paused: bool,
    pub has_windows: bool,
    pub queued: u32,
    pub running: u32,
    pub delivering: u32,
    pub unknown: u32,
    /// Queued jobs that the sweeper had to wake three times or more.
    pub swept_often: u32,
    /// Counted from a job's start time, if it has one.
    pub oldest_queued_seconds: u32,
    pub oldest_queued_job: Option<Uuid>,
}

/// The entries of one channel of the outbox.
#[derive(Debug, Default, Deserialize)]
pub struct ChannelHealth {
    pub name: String,
    pub ready: u32,
    pub retrying: u32,
    /// Entries whose dispatcher's claim has expired, and that no other dispatcher has taken over.
    pub expired: u32,
    /// Entries that were taken over from another dispatcher's claim in the last hour.
    pub reclaimed: u32,
    pub dead: u32,
    pub oldest_ready_seconds: u32,
    /// The age of its oldest event that is neither sent nor given up. It is 0 for the broker.
    pub oldest_unsent_seconds: u32,
}

pub async fn read(pool: &Pool) -> Result<Health, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::health
        SELECT installation_health() AS "health!: Json<Health>""#
    );
    Ok(run!(pool, "health", query.fetch_one)?.0)
}

/// True if the sessions of this pool cannot write.
pub async fn is_read_only(pool: &Pool) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::is_read_only
           SELECT current_setting('transaction_read_only')::boolean AS "is_read_only!""#
    );
    run!(pool, "is_read_only", query.fetch_one)
}

/// Something that does not go on, or is overdue, until a person acts.
#[derive(Debug, Clone, serde::Serialize, Deserialize, schemars::JsonSchema)]
pub struct Concern {
    #[schemars(with = "String")]
    pub kind: AttentionKind,
    pub tenant: Uuid,
    pub destination: Uuid,
    pub destination_name: String,
    pub job: Option<Uuid>,
    /// A delivery key, or the name of what waits.
    pub subject: String,
    /// The cause, where one is recorded.
    pub why: Option<String>,
    /// The partner's answer that it is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answer: Option<Uuid>,
    /// When the first job of its delivery was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_at: Option<crate::Timestamp>,
    /// The ids of its destination and subject. With the kind, they identify it however it is worded.
    #[serde(skip)]
    pub identity: String,
}

/// Lists the open concerns, newest first. A filter that is `None` allows all. Some subjects are codes, which
/// `waybill_operations` turns into text.
pub async fn concerns(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
    most_of_a_kind: Option<u16>,
) -> Result<Vec<Concern>, StoreError> {
    let query = sqlx::query_file_as!(Concern, "src/concerns.sql", tenants, destinations, most_of_a_kind.map(i64::from));
    run!(pool, "concerns", query.fetch_all)
}
