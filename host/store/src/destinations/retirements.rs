//! Retires a destination, and counts what it still owes. Enabling it again ends the retirement.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;

use crate::database::error::{StoreError, sqlstate};
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

/// What is unfinished between us and a destination's partner.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StillOwed {
    /// Jobs that are queued or under way.
    pub open_jobs: u64,
    pub unknown_outcomes: u64,
    /// Other files that need a person.
    pub problems: u64,
    /// Owed rows.
    pub rows: u64,
    /// Runs that got no job.
    pub open_periods: u64,
    /// Delivered files that the partner may still answer within the agreed time.
    pub awaited_answers: u64,
    /// When the last of those times ends.
    pub answers_until: Option<Timestamp>,
    /// The time after these runs is in no file.
    pub last_runs: Vec<LastRun>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LastRun {
    pub schedule: String,
    /// Null if it has never run.
    pub at: Option<Timestamp>,
}

pub async fn still_owed(pool: &Pool, destination: Uuid) -> Result<StillOwed, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::still_owed
           SELECT still_owed($1) AS "owed!: Json<StillOwed>""#,
        destination
    );
    Ok(run!(pool, "still_owed", query.fetch_one)?.0)
}

/// Retires a destination that exists. Repeating it only records the reason.
pub async fn retire(pool: &Pool, destination: Uuid, by: &str, reason: &str) -> Result<StillOwed, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::retire_destination
           SELECT retire_destination($1, $2, $3) AS "owed!: Json<StillOwed>""#,
        destination,
        by,
        reason
    );
    Ok(run!(pool, "retire_destination", query.fetch_one)?.0)
}

/// The retired destinations of all tenants.
pub async fn retired(pool: &Pool) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::retired_destinations
         SELECT destination_id FROM retirements"
    );
    run!(pool, "retired_destinations", query.fetch_all)
}

/// True if the database has refused a job because its destination is retired.
pub fn is_refusal(error: &StoreError) -> bool {
    error.code() == Some(sqlstate::RETIRED)
}
