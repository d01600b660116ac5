//! A tenant's jobs, counted. Completed ones are counted in an index, and their durations are sampled.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Statistics {
    /// The jobs that are not settled, by state, however old they are.
    pub open: BTreeMap<String, u32>,
    pub oldest_queued: Option<OldestQueued>,
    pub intervals: Vec<Interval>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct OldestQueued {
    pub job: Uuid,
    /// Since it was due.
    pub seconds: f64,
}

/// The jobs that were created in it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Interval {
    pub start: Timestamp,
    /// By their present state.
    pub jobs: BTreeMap<String, u32>,
    /// From due to published, of the completed among its last 200.
    pub median_seconds: Option<f64>,
    pub p95_seconds: Option<f64>,
}

impl Interval {
    pub fn count(&self, state: &str) -> u32 {
        self.jobs.get(state).copied().unwrap_or(0)
    }
}

/// The last interval ends now.
pub async fn read(pool: &Pool, tenant: Uuid, intervals: i32, minutes: i32) -> Result<Statistics, StoreError> {
    let query = sqlx::query_file_scalar!("src/statistics.sql", tenant, intervals, minutes);
    Ok(run!(pool, "statistics", query.fetch_one)?.0)
}
