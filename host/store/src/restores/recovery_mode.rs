//! Lists everything that waits for a person in recovery mode, either at present or as it would be after an acceptance
//! of the loss. In the names here, "hold" means recovery mode.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::rows::RowsWait;

use super::accept_loss::{LossAcceptance, LossOf};
use crate::database::connection::Connection;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// What waits for a person after a restore or failover.
pub struct Hold {
    /// True until the loss is accepted for all jobs. New jobs wait too during that time.
    pub installation: bool,
    /// The waiting jobs that have not ended, and those with an unknown outcome whose publish fence may have been lost.
    pub jobs: Vec<HeldJob>,
    /// The original jobs of the other affected deliveries that are not recorded as delivered. A replacement that was
    /// lost in the restore may have delivered them.
    pub undelivered: Vec<HeldJob>,
    /// The destination and name of each schedule that waits for a person to enter its last run.
    pub schedules: Vec<(Uuid, String)>,
    /// All serial number counters, whether they wait or not.
    pub counters: Vec<CounterInHold>,
    /// All automatic retries that are turned on, whether they wait or not.
    pub automatic_retries: Vec<OrderInHold>,
    /// All destinations whose ledger filters out rows that were already sent, whether they wait or not.
    pub rows: Vec<RowsInHold>,
}

/// A job whose recorded state may be out of date after a restore or failover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HeldJob {
    pub job: Uuid,
    pub tenant: Uuid,
    pub destination: Uuid,
    pub destination_name: String,
    pub delivery_key: String,
    pub status: String,
}

/// A counter of serial numbers after a restore or failover.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct CounterInHold {
    pub tenant: Uuid,
    pub destination: Uuid,
    pub destination_name: String,
    /// The last number that the database knows of.
    pub last: Option<i64>,
    /// No job of the destination starts until a person has entered the last number.
    pub waits: bool,
}

/// A destination's automatic retry after a restore or failover.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct OrderInHold {
    pub tenant: Uuid,
    pub destination: Uuid,
    pub destination_name: String,
    /// The maximum number of retries for one delivery.
    pub times: i32,
    /// The failed deliveries that it covers. It may already have retried them after the backup.
    pub delivery_keys: Vec<String>,
    /// It retries nothing until a person turns it on again.
    pub waits: bool,
}

/// A destination's ledger after a restore or failover.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RowsInHold {
    pub tenant: Uuid,
    pub destination: Uuid,
    pub destination_name: String,
    /// Why no job of the destination starts until a person has confirmed the ledger. Null if its jobs continue.
    pub waits_because: Option<RowsWait>,
}

pub async fn read_hold(pool: &Pool) -> Result<Hold, StoreError> {
    const ACT: &str = "read_hold";
    read(&mut *pool.acquire(ACT).await?).await.map_err(|error| StoreError::sort(ACT, error))
}

/// Returns what would still wait after this acceptance. The acceptance is written and rolled back, so the result comes
/// from the same rules that enforce recovery mode.
pub async fn hold_after(pool: &Pool, acceptance: &LossAcceptance) -> Result<Hold, StoreError> {
    const ACT: &str = "hold_after";
    let sort = |error| StoreError::sort(ACT, error);
    let (job, in_advance) = match acceptance.of {
        LossOf::Job(job) => (Some(job), false),
        LossOf::All { in_advance } => (None, in_advance),
    };
    let mut connection = pool.acquire(ACT).await?;
    connection.begin().await.map_err(sort)?;
    sqlx::query!(
        "-- store::hold_after
         INSERT INTO accepted_losses (job_id, system, timeline, in_advance, fences_intact, statement, accepted_by)
         SELECT $1, system, timeline, $2, $3, 'a dry run', session_user FROM database_history()
         WHERE $1::uuid IS NULL OR EXISTS (SELECT FROM export_jobs WHERE id = $1)",
        job,
        in_advance,
        acceptance.fences_intact
    )
    .execute(&mut *connection)
    .await
    .map_err(sort)?;
    let hold = read(&mut connection).await.map_err(sort)?;
    connection.rollback().await.map_err(sort)?;
    Ok(hold)
}

/// True from a restore or failover until it is accepted for all jobs. New jobs wait too meanwhile.
pub async fn installation_in_recovery_mode(pool: &Pool) -> Result<bool, StoreError> {
    const ACT: &str = "installation_in_recovery_mode";
    installation(&mut *pool.acquire(ACT).await?).await.map_err(|error| StoreError::sort(ACT, error))
}

/// True if the destination's automatic retry is paused until a person turns it on again.
pub async fn automatic_retry_in_recovery_mode(pool: &Pool, destination: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::automatic_retry_in_recovery_mode
           SELECT automatic_retry_in_recovery_mode($1) AS "held!""#,
        destination
    );
    run!(pool, "automatic_retry_in_recovery_mode", query.fetch_one)
}

pub(super) async fn read(connection: &mut Connection) -> Result<Hold, sqlx::Error> {
    let jobs = jobs(connection).await?;
    let mut undelivered = undelivered(connection).await?;
    let listed: std::collections::HashSet<_> = jobs.iter().map(|held| (held.tenant, &held.delivery_key)).collect();
    undelivered.retain(|held| !listed.contains(&(held.tenant, &held.delivery_key)));
    Ok(Hold {
        installation: installation(connection).await?,
        jobs,
        undelivered,
        schedules: schedules(connection).await?,
        counters: counters(connection).await?,
        automatic_retries: automatic_retries(connection).await?,
        rows: rows(connection).await?,
    })
}

async fn installation(connection: &mut Connection) -> Result<bool, sqlx::Error> {
    sqlx::query_scalar!(
        r#"-- store::installation_in_recovery_mode
           SELECT installation_in_recovery_mode() AS "held!""#
    )
    .fetch_one(connection)
    .await
}

async fn jobs(connection: &mut Connection) -> Result<Vec<HeldJob>, sqlx::Error> {
    sqlx::query_as!(
        HeldJob,
        "-- store::held_jobs
         SELECT job.id AS job, job.tenant_id AS tenant, job.destination_id AS destination,
                destination.name AS destination_name, job.delivery_key, job.status
         FROM export_jobs AS job
         JOIN destinations AS destination ON destination.id = job.destination_id
         WHERE job.status IN ('Queued', 'Running', 'Delivering', 'OutcomeUnknown')
           AND (job.status <> 'OutcomeUnknown' OR job.publish_intended_at IS NULL)
           AND NOT history_is_known(job.id, job.known_system, job.known_timeline, job.status = 'OutcomeUnknown')
         ORDER BY destination.name, job.created_at"
    )
    .fetch_all(connection)
    .await
}

async fn undelivered(connection: &mut Connection) -> Result<Vec<HeldJob>, sqlx::Error> {
    sqlx::query_as!(
        HeldJob,
        "-- store::held_undelivered
         SELECT job.id AS job, job.tenant_id AS tenant, job.destination_id AS destination,
                destination.name AS destination_name, job.delivery_key, job.status
         FROM export_jobs AS job
         JOIN destinations AS destination ON destination.id = job.destination_id
         WHERE (SELECT installation_in_recovery_mode())
           AND (job.status = 'Failed' OR job.status = 'OutcomeUnknown') AND job.replaces_job_id IS NULL AND job.purged_at IS NULL
           AND job_in_recovery_mode(job)
           AND NOT EXISTS (SELECT FROM export_jobs AS other
                           WHERE other.tenant_id = job.tenant_id AND other.delivery_key = job.delivery_key AND other.status = 'Completed')
         ORDER BY destination.name, job.created_at"
    )
    .fetch_all(connection)
    .await
}

async fn schedules(connection: &mut Connection) -> Result<Vec<(Uuid, String)>, sqlx::Error> {
    let rows = sqlx::query!(
        "-- store::held_schedules
         SELECT destination_id, name FROM schedules WHERE NOT history_is_known(NULL, known_system, known_timeline, true)"
    )
    .fetch_all(connection)
    .await?;
    Ok(rows.into_iter().map(|row| (row.destination_id, row.name)).collect())
}

async fn counters(connection: &mut Connection) -> Result<Vec<CounterInHold>, sqlx::Error> {
    sqlx::query_as!(
        CounterInHold,
        r#"-- store::counters_in_hold
           SELECT tenant_id AS tenant, id AS destination, name AS destination_name, last, serial_needs_confirmation(id) AS "waits!"
           FROM serial_numbers JOIN destinations ON id = destination_id WHERE rules ? 'serial' ORDER BY name"#
    )
    .fetch_all(connection)
    .await
}

async fn rows(connection: &mut Connection) -> Result<Vec<RowsInHold>, sqlx::Error> {
    let query = sqlx::query!(
        r#"-- store::rows_in_hold
           SELECT tenant_id, id, name, to_jsonb(why_rows_wait(id)) AS "why: sqlx::types::Json<RowsWait>" FROM destinations
           WHERE id IN (SELECT destination_id FROM ledgers WHERE retired_at IS NULL AND send <> 'all') ORDER BY name"#
    );
    let found = query.fetch_all(connection).await?.into_iter().map(|row| RowsInHold {
        tenant: row.tenant_id,
        destination: row.id,
        destination_name: row.name,
        waits_because: row.why.map(|why| why.0),
    });
    Ok(found.collect())
}

async fn automatic_retries(connection: &mut Connection) -> Result<Vec<OrderInHold>, sqlx::Error> {
    sqlx::query_file_as!(OrderInHold, "src/restores/orders_in_hold.sql").fetch_all(connection).await
}
