//! Counts a tenant's jobs for each interval of time.
//!
//! Completed jobs are numerous, so the percentiles of their durations come from a sample.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::status::delivery::DeliveryStatus;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

pub const MOST_DESTINATIONS: u8 = 50;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Statistics {
    /// The jobs that are not settled, by state, however old they are.
    pub open: BTreeMap<String, u32>,
    /// The jobs that a list shows as neither delivered nor closed, by that state. Refused ones count as disputed.
    #[serde(default)]
    pub open_states: BTreeMap<DeliveryStatus, u32>,
    pub oldest_queued: Option<OldestQueued>,
    /// The last one contains the present time.
    pub intervals: Vec<Interval>,
    /// At most 50 destinations that got files, beginning with the one whose file took longest.
    #[serde(default)]
    pub destinations: Vec<DestinationStatistics>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DestinationStatistics {
    pub destination: Uuid,
    pub name: String,
    /// Only those with a delivered file.
    pub intervals: Vec<DeliveredInInterval>,
}

/// The delivered files of one destination whose jobs were created in an interval.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DeliveredInInterval {
    /// Its place among all intervals, counted from 0.
    pub interval: usize,
    pub files: u64,
    /// Without resends. Null if no file has a count.
    pub rows: Option<u64>,
    /// The longest time from due to published.
    pub longest_seconds: f64,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct OldestQueued {
    pub job: Uuid,
    /// The seconds since it was due.
    pub seconds: f64,
}

/// An interval of time, with the jobs that were created in it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Interval {
    pub start: Timestamp,
    /// The number of jobs in each present state.
    pub jobs: BTreeMap<String, u32>,
    /// The same by the state that a list shows, where a set or a run is one job. Refused ones count as disputed.
    #[serde(default)]
    pub states: BTreeMap<DeliveryStatus, u32>,
    /// The median time from due to published, for the completed jobs among the interval's last 200.
    pub median_seconds: Option<f64>,
    pub p95_seconds: Option<f64>,
}

/// `bounds` has the start of each interval, and then the end of the last.
pub async fn read(pool: &Pool, tenant: Uuid, bounds: &[OffsetDateTime]) -> Result<Statistics, StoreError> {
    let query = sqlx::query_file_scalar!("src/statistics.sql", tenant, bounds, i64::from(MOST_DESTINATIONS));
    Ok(run!(pool, "statistics", query.fetch_one)?.0)
}
