//! The state of a destination: whether it is disabled, is unreachable or needs attention.

use std::time::Duration;

use time::OffsetDateTime;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

const ACT: &str = "destination_state";

/// One destination, with times as the database's clock has them at this moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DestinationState {
    pub id: Uuid,
    pub tenant: Uuid,
    pub name: String,
    pub partner: String,
    /// The revision of the active manifest.
    pub revision: i32,
    /// Digests of the active manifest, components, settings and contract.
    pub digests: serde_json::Value,
    /// False if a person has disabled the destination.
    pub enabled: bool,
    /// Set while a person has to fix something.
    pub attention: Option<Attention>,
    /// Set while the partner could not be reached.
    pub pause: Option<DestinationPause>,
}

/// A problem that a person has to fix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attention {
    pub since: OffsetDateTime,
    pub why: String,
}

/// The backoff of an unreachable destination. It lasts until a job reaches the partner again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DestinationPause {
    /// The number of consecutive failures to reach it.
    pub failures: u32,
    /// The time since the latest failure.
    pub since: Duration,
    /// What is left until a job may try again; zero once one may.
    pub left: Duration,
    /// The job that is testing whether the partner can be reached again.
    pub probing: Option<Uuid>,
}

/// Reads a destination; `None` if there is no such one.
pub async fn destination_state(pool: &Pool, destination: Uuid) -> Result<Option<DestinationState>, StoreError> {
    Ok(destinations_among(pool, None, Some(&[destination])).await?.pop())
}

/// Reads the destinations of a tenant, by partner and name.
pub async fn destinations_of(pool: &Pool, tenant: Uuid) -> Result<Vec<DestinationState>, StoreError> {
    destinations_among(pool, Some(&[tenant]), None).await
}

/// Reads all destinations, by partner and name.
pub async fn all_destinations(pool: &Pool) -> Result<Vec<DestinationState>, StoreError> {
    destinations_among(pool, None, None).await
}

/// Reads the `wanted` destinations of these tenants, by partner and name. `None` stands for all.
pub async fn destinations_among(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    wanted: Option<&[Uuid]>,
) -> Result<Vec<DestinationState>, StoreError> {
    let mut connection = pool.acquire(ACT).await?;
    let rows = sqlx::query_file_as!(StateRow, "src/destinations/destination_state.sql", tenants, wanted)
        .fetch_all(&mut *connection)
        .await
        .map_err(|error| StoreError::sort(ACT, error))?;
    Ok(rows.into_iter().map(Into::into).collect())
}

struct StateRow {
    id: Uuid,
    tenant_id: Uuid,
    name: String,
    partner: String,
    revision: i32,
    digests: serde_json::Value,
    enabled: bool,
    attention_since: Option<OffsetDateTime>,
    attention_why: Option<String>,
    pause_failures: i32,
    paused_since: f64,
    paused_left: f64,
    probing: Option<Uuid>,
}

impl From<StateRow> for DestinationState {
    fn from(row: StateRow) -> Self {
        let attention = row.attention_since.zip(row.attention_why).map(|(since, why)| Attention { since, why });
        Self {
            id: row.id,
            tenant: row.tenant_id,
            name: row.name,
            partner: row.partner,
            revision: row.revision,
            digests: row.digests,
            enabled: row.enabled,
            attention,
            pause: pause(row.pause_failures, row.paused_since, row.paused_left, row.probing),
        }
    }
}

pub(crate) fn pause(failures: i32, since: f64, left: f64, probing: Option<Uuid>) -> Option<DestinationPause> {
    let failures = u32::try_from(failures).ok().filter(|failures| *failures > 0)?;
    Some(DestinationPause { failures, since: seconds(since), left: seconds(left), probing })
}

/// Converts an interval of the database. A negative or overlong interval becomes zero.
pub(crate) fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::ZERO)
}

/// The time zone that a destination's rules name.
#[derive(Debug)]
pub struct DestinationZone {
    pub tenant: Uuid,
    pub destination: Uuid,
    pub name: String,
}

/// Reads the time zones of those of these destinations that have one.
pub async fn time_zones(pool: &Pool, destinations: &[Uuid]) -> Result<Vec<DestinationZone>, StoreError> {
    let query = sqlx::query_as!(
        DestinationZone,
        r#"-- store::time_zones
           SELECT tenant_id AS tenant, id AS destination, rules ->> 'time_zone' AS "name!" FROM destinations
           WHERE id = ANY ($1) AND rules ->> 'time_zone' IS NOT NULL"#,
        destinations
    );
    run!(pool, "time_zones", query.fetch_all)
}
