//! How far each schedule has come, the jobs of its occurrences, and their deadlines.

use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::schedule::{Occurrence, Schedule};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

pub struct ScheduleState {
    pub destination: Uuid,
    pub destination_name: String,
    pub schedule: Json<Schedule>,
    pub since: OffsetDateTime,
    pub last: Option<OffsetDateTime>,
    pub problem: Option<String>,
    /// After a restore, until a person states the last occurrence.
    pub held: bool,
    pub now: OffsetDateTime,
}

pub async fn list(pool: &Pool, tenant: Option<Uuid>) -> Result<Vec<ScheduleState>, StoreError> {
    let query = sqlx::query_as!(
        ScheduleState,
        r#"-- store::list_schedules
           SELECT id AS destination, destinations.name AS destination_name, definition AS "schedule: _", since,
                  last_occurrence AS last, problem, statement_timestamp() AS "now!",
                  NOT history_is_known(NULL, known_system, known_timeline, true) AS "held!"
           FROM schedules JOIN destinations ON id = destination_id
           WHERE coalesce(tenant_id = $1, true) ORDER BY destinations.name, schedules.name"#,
        tenant
    );
    run!(pool, "list_schedules", query.fetch_all)
}

/// False if another host was faster, or the key is taken.
pub async fn create_occurrence(
    pool: &Pool,
    state: &ScheduleState,
    due: &Occurrence,
    job: Uuid,
) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::create_occurrence
           SELECT create_occurrence($1, $2, $3, $4, $5, $6, $7, $8, $9) AS "created!""#,
        state.destination,
        state.schedule.name,
        state.last,
        due.at,
        job,
        due.key,
        due.scope,
        due.deadline,
        due.not_after
    );
    run!(pool, "create_occurrence", query.fetch_one)
}

/// A person's word on the last occurrence that had its job. False if a later one is on record.
pub async fn state_last(pool: &Pool, state: &ScheduleState, last: OffsetDateTime) -> Result<bool, StoreError> {
    let query = sqlx::query!(
        "-- store::state_last_occurrence
         UPDATE schedules SET last_occurrence = $3, since = $3, problem = NULL, known_system = system, known_timeline = timeline
         FROM database_history() WHERE destination_id = $1 AND name = $2 AND coalesce(last_occurrence <= $3, true)",
        state.destination, state.schedule.name, last);
    Ok(run!(pool, "state_last_occurrence", query.execute)?.rows_affected() == 1)
}

/// The jobs that have newly missed their deadline.
pub async fn judge_deadlines(pool: &Pool) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::judge_deadlines
           SELECT judge_deadlines() AS "job!""#
    );
    run!(pool, "judge_deadlines", query.fetch_all)
}
