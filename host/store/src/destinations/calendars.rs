//! The calendars of destinations, which are stored among their rules, and the jobs that wait for a longer one.

use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::calendar::DestinationCalendar;
use waybill_rules::ids::{AttemptId, JobId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

#[derive(Debug)]
pub struct StoredCalendar {
    pub destination_name: String,
    pub calendar: Json<DestinationCalendar>,
    pub now: OffsetDateTime,
}

/// The calendars of the enabled destinations of all tenants.
pub async fn list(pool: &Pool) -> Result<Vec<StoredCalendar>, StoreError> {
    let query = sqlx::query_as!(
        StoredCalendar,
        r#"-- store::calendars
           SELECT name AS destination_name, rules -> 'calendar' AS "calendar!: _", clock_timestamp() AS "now!"
           FROM destinations WHERE enabled AND rules ? 'calendar' ORDER BY name, id"#
    );
    run!(pool, "calendars", query.fetch_all)
}

/// A destination with jobs that need a working day beyond the end of its calendar.
#[derive(Debug)]
pub struct CalendarWait {
    pub destination: Uuid,
    pub destination_name: String,
    pub last_year: i32,
}

/// The enabled destinations of all tenants at which jobs wait for a longer calendar.
pub async fn waits(pool: &Pool) -> Result<Vec<CalendarWait>, StoreError> {
    let query = sqlx::query_as!(
        CalendarWait,
        "-- store::calendar_waits
         SELECT DISTINCT destination.id AS destination, destination.name AS destination_name, wait.last_year
         FROM calendar_waits AS wait
         JOIN export_jobs AS job ON job.id = wait.job_id
         JOIN destinations AS destination ON destination.id = wait.destination_id
         WHERE destination.enabled AND awaited_calendar(job) IS NOT NULL
         ORDER BY destination.name, destination.id"
    );
    run!(pool, "calendar_waits", query.fetch_all)
}

/// Makes a job wait while this version of its destination is active, provided that the attempt still owns the job.
pub async fn wait(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    version: &str,
    last_year: i32,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::wait_for_calendar
         SELECT FROM wait_for_calendar($1, $2, $3, $4)",
        job,
        attempt,
        version,
        last_year
    );
    run!(pool, "wait_for_calendar", query.execute).map(drop)
}
