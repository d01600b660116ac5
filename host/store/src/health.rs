//! Counts of what is under way or stuck, for the metrics and for `waybill doctor`.

use serde::Deserialize;
use sqlx::types::Json;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

#[derive(Debug, Default, Deserialize)]
pub struct Health {
    /// Since a restore or failover.
    pub held: bool,
    /// Settings of the server that should be on, and are off.
    pub unsafe_settings: Vec<String>,
    /// Tokens in use that end within 14 days.
    pub expiring_tokens: Vec<String>,
    pub destinations: Vec<DestinationHealth>,
    pub channels: Vec<ChannelHealth>,
}

#[derive(Debug, Default, Deserialize)]
pub struct DestinationHealth {
    pub id: Uuid,
    pub name: String,
    /// Its name, or its id if it has none.
    pub tenant: String,
    pub enabled: bool,
    /// What a person has to fix, if the destination needs attention.
    pub attention_why: Option<String>,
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
}

/// The entries of one channel of the outbox.
#[derive(Debug, Default, Deserialize)]
pub struct ChannelHealth {
    pub name: String,
    pub ready: u32,
    pub retrying: u32,
    /// Their claim has run out, and nobody has taken them over.
    pub expired: u32,
    /// Taken over from another claim in the last hour.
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

/// Something that does not go on, or is overdue, until a person acts.
#[derive(Debug, Clone, serde::Serialize, Deserialize, schemars::JsonSchema)]
pub struct Concern {
    pub kind: String,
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
}

/// At most 50 of each kind, of some tenants and destinations or of all.
pub async fn concerns(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
) -> Result<Vec<Concern>, StoreError> {
    let query = sqlx::query_as!(
        Concern,
        r#"-- store::concerns
           SELECT kind AS "kind!", tenant_id AS tenant, id AS destination, name AS destination_name, job_id AS job, subject AS "subject!",
                  CASE WHEN kind = 'needs_attention' THEN attention_why END AS why, NULL::uuid AS answer
           FROM (SELECT *, row_number() OVER (PARTITION BY kind ORDER BY job_id DESC) AS place
                 FROM (TABLE concerns UNION ALL TABLE awaited_statements) AS concern JOIN destinations ON id = destination_id
                 WHERE coalesce(tenant_id = ANY ($1), true) AND coalesce(id = ANY ($2), true)
                   -- What a standing order is about to replace needs no person.
                   AND (kind <> 'order_blocked'
                        OR NOT EXISTS (SELECT FROM export_jobs AS job, standing_order_outlook(job) AS outlook
                                       WHERE job.id = job_id AND outlook.verdict = 'due'))) AS ranked
           WHERE place <= 50"#,
        tenants,
        destinations
    );
    let mut concerns = run!(pool, "concerns", query.fetch_all)?;
    concerns.extend(unclear_answers(pool, tenants, destinations).await?);
    concerns.extend(long_name_waits(pool, tenants, destinations).await?);
    concerns.extend(answer_troubles(pool, tenants, destinations).await?);
    Ok(concerns)
}

/// Answers that cannot be fetched, read or tied, and those that are overdue.
async fn answer_troubles(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
) -> Result<Vec<Concern>, StoreError> {
    let query = sqlx::query_as!(
        Concern,
        r#"-- store::answer_troubles
           SELECT kind AS "kind!", tenant_id AS "tenant!", id AS "destination!", name AS "destination_name!", job_id AS job,
                  subject AS "subject!", (SELECT problem FROM answers WHERE answers.id = answer_id) AS why, answer_id AS answer
           FROM (SELECT *, row_number() OVER (PARTITION BY kind ORDER BY job_id DESC, answer_id DESC) AS place
                 FROM answer_troubles JOIN destinations ON id = destination_id
                 WHERE coalesce(tenant_id = ANY ($1), true) AND coalesce(id = ANY ($2), true)) AS ranked
           WHERE place <= 50"#,
        tenants,
        destinations
    );
    run!(pool, "answer_troubles", query.fetch_all)
}

/// Jobs that have waited long for the partner to take our previous file.
async fn long_name_waits(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
) -> Result<Vec<Concern>, StoreError> {
    let query = sqlx::query_as!(
        Concern,
        r#"-- store::long_name_waits
           SELECT kind AS "kind!", tenant_id AS tenant, id AS destination, name AS destination_name, job_id AS job, subject AS "subject!", why,
                  NULL::uuid AS answer
           FROM long_name_waits JOIN destinations ON id = destination_id
           WHERE coalesce(tenant_id = ANY ($1), true) AND coalesce(id = ANY ($2), true)
           ORDER BY job_id DESC LIMIT 50"#,
        tenants,
        destinations
    );
    run!(pool, "long_name_waits", query.fetch_all)
}

/// Files of partners that count for no delivery. The subject of each is a sentence about the file.
async fn unclear_answers(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
) -> Result<Vec<Concern>, StoreError> {
    let query = sqlx::query_as!(
        Concern,
        r#"-- store::unclear_answers
           SELECT kind AS "kind!", tenant_id AS tenant, id AS destination, name AS destination_name, job_id AS job, subject AS "subject!",
                  NULL::text AS why, NULL::uuid AS answer
           FROM unclear_answers JOIN destinations ON id = destination_id
           WHERE coalesce(tenant_id = ANY ($1), true) AND coalesce(id = ANY ($2), true)
           ORDER BY job_id DESC LIMIT 50"#,
        tenants,
        destinations
    );
    run!(pool, "unclear_answers", query.fetch_all)
}
