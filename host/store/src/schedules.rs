//! Stores the progress of schedules, creates the jobs of their runs, and reports missed deadlines.
//!
//! Each run of a schedule, also called an occurrence, exports the period since the previous run. A schedule's periods
//! thus form a chain without gaps. A period whose run got no job stays open until a person sends or skips it.

use std::collections::BTreeMap;

use serde::Deserialize;
use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::schedule::{Occurrence, Position, Schedule};
use waybill_rules::schedule_warnings::export_the_same_rows;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScheduleStatus {
    Active,
    /// It is paused after a restore, until a person confirms its last run.
    Paused,
    /// It would send the rows of an earlier schedule again, and waits until a person allows that.
    Overlapping,
    /// The destination's active version does not have this schedule any more.
    Removed,
    /// It was removed, and a person has stated that the time since its last period needs no file.
    Closed,
}

/// Why a schedule runs even if an earlier one exports the same rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Overlap {
    Allowed,
    /// It did so before such a schedule had to wait, and nobody has confirmed it yet.
    Inherited,
}

#[derive(Debug, Clone)]
pub struct ScheduleState {
    pub tenant: Uuid,
    pub destination: Uuid,
    pub destination_name: String,
    pub destination_enabled: bool,
    /// Identifies its chain of periods.
    pub chain: Uuid,
    pub schedule: Json<Schedule>,
    pub since: OffsetDateTime,
    pub last: Option<OffsetDateTime>,
    pub began_at: OffsetDateTime,
    pub earliest_start: Option<OffsetDateTime>,
    /// When it was added to the destination, or last put back.
    pub added_at: OffsetDateTime,
    /// When the database got version 0.8.0, since which monthly runs move away from days off.
    pub upgraded_at: OffsetDateTime,
    pub status: Json<ScheduleStatus>,
    pub overlap: Option<Json<Overlap>>,
    /// The names of the parameters that the active queries use.
    pub parameters: Vec<String>,
    /// The active queries that have a `row_key`.
    pub rows: Json<waybill_rules::rows::RowRules>,
    /// The runs that got no job, oldest first.
    pub runs_without_job: Json<Vec<RunWithoutJob>>,
    /// A message that says which run was skipped since the last one, and why.
    pub left_out: Option<String>,
    /// A message that says that the schedule's own times give several runs the same file name.
    pub repeated_clash: Option<String>,
    pub now: OffsetDateTime,
}

impl ScheduleState {
    /// True whether or not a person has closed it.
    pub const fn is_removed(&self) -> bool {
        matches!(self.status.0, ScheduleStatus::Removed | ScheduleStatus::Closed)
    }

    pub const fn is_paused(&self) -> bool {
        matches!(self.status.0, ScheduleStatus::Paused)
    }

    /// True if it creates no job until a person resumes it.
    pub const fn awaits_confirmation(&self) -> bool {
        matches!(self.status.0, ScheduleStatus::Paused | ScheduleStatus::Overlapping)
    }

    /// The earlier schedule of its destination whose rows this one exports again, unless a person has allowed that.
    pub fn repeated_schedule<'a>(&self, of_destination: &'a [Self]) -> Option<&'a Self> {
        if self.is_removed()
            || self.overlap == Some(Json(Overlap::Allowed))
            || self.rows.ignores_periods(&self.parameters)
        {
            return None;
        }
        of_destination.iter().find(|other| {
            !other.is_removed()
                && (other.added_at, &other.schedule.name) < (self.added_at, &self.schedule.name)
                && export_the_same_rows(&other.schedule, &self.schedule, &self.parameters)
        })
    }

    pub const fn position(&self) -> Position {
        Position { since: self.since, last: self.last, began_at: self.began_at, earliest_start: self.earliest_start }
    }
}

/// A row of `open_periods` that nobody has closed.
#[derive(Debug, Clone, Deserialize)]
pub struct RunWithoutJob {
    pub id: i64,
    pub period_start: Timestamp,
    pub period_end: Timestamp,
    pub scope: BTreeMap<String, String>,
    pub why: String,
}

/// Lists the active and the removed schedules of one tenant or of all, grouped by destination.
pub async fn list(pool: &Pool, tenant: Option<Uuid>) -> Result<Vec<ScheduleState>, StoreError> {
    list_among(pool, tenant.as_ref().map(std::slice::from_ref), None).await
}

/// Like [`list`], for some destinations of some tenants. `None` stands for all.
pub async fn list_among(
    pool: &Pool,
    tenants: Option<&[Uuid]>,
    destinations: Option<&[Uuid]>,
) -> Result<Vec<ScheduleState>, StoreError> {
    let query = sqlx::query_as!(
        ScheduleState,
        r#"-- store::list_schedules
           SELECT destination.id AS "destination!", destination.name AS "destination_name!", destination.enabled AS "destination_enabled!",
                  tenant_id AS "tenant!", CASE WHEN since > last_occurrence THEN left_out END AS left_out, repeated_clash,
                  schedule.chain AS "chain!", definition AS "schedule!: _", since AS "since!", last_occurrence AS last,
                  began_at AS "began_at!", earliest_start, greatest(began_at, returned_at) AS "added_at!",
                  (SELECT min(installed_on) FROM _sqlx_migrations WHERE version >= 129) AS "upgraded_at!",
                  to_jsonb(overlap) AS "overlap: _",
                  coalesce(active.parameters, '{}') AS "parameters!",
                  coalesce(destination.rules -> 'rows', '{"queries": {}}') AS "rows!: _",
                  to_jsonb(ARRAY(SELECT period FROM open_periods AS period
                                 WHERE period.chain = schedule.chain AND closed_at IS NULL ORDER BY period_start)) AS "runs_without_job!: _",
                  to_jsonb(CASE WHEN closed THEN 'closed'
                                WHEN removed THEN 'removed'
                                -- The comparison spares the function's cost for each schedule in the usual case.
                                WHEN (known_system, known_timeline) = (SELECT system, timeline FROM database_history()) THEN 'active'
                                WHEN history_is_known(NULL, known_system, known_timeline, true) THEN 'active'
                                ELSE 'paused' END) AS "status!: _",
                  statement_timestamp() AS "now!"
           FROM (SELECT destination_id, chain, name, definition, since, last_occurrence, began_at, earliest_start,
                        known_system, known_timeline, false AS removed, false AS closed, left_out, repeated_clash,
                        returned_at, overlap FROM schedules
                 UNION ALL
                 SELECT destination_id, chain, name, definition, since, last_occurrence, began_at, earliest_start,
                        known_system, known_timeline, true, closed, NULL, NULL, NULL, overlap FROM removed_schedules) AS schedule
           JOIN destinations_among($1, $2) AS destination ON destination.id = schedule.destination_id
           LEFT JOIN destination_versions AS active ON active.destination_id = destination.id AND active.active_since IS NOT NULL
           ORDER BY destination.name, destination.id, removed, schedule.name"#,
        tenants,
        destinations
    );
    let all: Vec<ScheduleState> = run!(pool, "list_schedules", query.fetch_all)?;
    let of_destinations = all.chunk_by(|one, other| one.destination == other.destination);
    let repeats = |siblings: &[ScheduleState], state: &ScheduleState| {
        state.status.0 == ScheduleStatus::Active
            && state.overlap.is_none()
            && state.repeated_schedule(siblings).is_some()
    };
    let waits: Vec<bool> =
        of_destinations.flat_map(|siblings| siblings.iter().map(move |state| repeats(siblings, state))).collect();
    let with_wait = |(state, waits): (ScheduleState, bool)| {
        if waits { ScheduleState { status: Json(ScheduleStatus::Overlapping), ..state } } else { state }
    };
    Ok(all.into_iter().zip(waits).map(with_wait).collect())
}

/// Records that a schedule may send the rows of an earlier one again. Returns false if it has been removed meanwhile.
pub async fn allow_overlap(pool: &Pool, chain: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::allow_schedule_overlap
           SELECT allow_schedule_overlap($1) AS "is_allowed!""#,
        chain
    );
    run!(pool, "allow_schedule_overlap", query.fetch_one)
}

/// The outcome of [`create_occurrence`].
#[derive(Debug)]
pub enum Run {
    JobCreated,
    /// The schedule has moved on without a job, for this reason.
    PeriodLeftOpen(String),
    /// Another host was faster, or this host's queries are not the active ones.
    NotThisHosts,
}

/// Advances a schedule by one run, and creates that run's job. If `unusable_key` is given, it says what is wrong with
/// the run's delivery key, and the run gets no job.
pub async fn create_occurrence(
    pool: &Pool,
    state: &ScheduleState,
    query_digest: &str,
    due: &Occurrence,
    job: Uuid,
    unusable_key: Option<&str>,
) -> Result<Run, StoreError> {
    let query = sqlx::query!(
        r#"-- store::create_occurrence
           SELECT moved_on AS "moved_on!", left_open FROM create_occurrence($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11)"#,
        state.destination,
        &state.schedule as _,
        query_digest,
        state.last,
        due.at,
        job,
        due.key,
        unusable_key,
        due.scope,
        due.deadline,
        due.not_after
    );
    let row = run!(pool, "create_occurrence", query.fetch_one)?;
    Ok(if row.moved_on { row.left_open.map_or(Run::JobCreated, Run::PeriodLeftOpen) } else { Run::NotThisHosts })
}

/// The delivery of a schedule's last run.
#[derive(Debug)]
pub struct LastDelivery {
    pub key: String,
    /// The name that its file has taken.
    pub file: Option<String>,
    /// It is on its way, or can still be retried.
    pub is_owed: bool,
}

/// Reads the delivery of a schedule's last run. `None` if the database has no job for that run.
pub async fn last_delivery(pool: &Pool, state: &ScheduleState) -> Result<Option<LastDelivery>, StoreError> {
    let query = sqlx::query_as!(
        LastDelivery,
        r#"-- store::last_delivery
           SELECT delivery_key AS key,
                  (SELECT max(expected_file_name) FROM export_jobs WHERE tenant_id = $1 AND delivery_key = job.delivery_key) AS file,
                  (delivery_state($1, delivery_key)).state IN ('waiting', 'sending', 'overdue', 'replacing', 'failed') AS "is_owed!"
           FROM export_jobs AS job JOIN scheduled_jobs ON job_id = id
           WHERE tenant_id = $1 AND chain = $2 AND occurrence IS NOT NULL AND coalesce(occurrence, greatest(created_at, not_before)) = $3
           LIMIT 1"#,
        state.tenant,
        state.chain,
        state.last
    );
    run!(pool, "last_delivery", query.fetch_optional)
}

/// Skips the run at this time, so that the next one also covers its period. Returns false if the schedule has changed
/// since `state` was read, or if `version` is not the destination's active version.
pub async fn skip_run(
    pool: &Pool,
    state: &ScheduleState,
    version: &str,
    at: OffsetDateTime,
    why: &str,
    repeated_clash: Option<&str>,
) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::skip_run
           SELECT skip_run($1, $2, $3, $4, $5, $6, $7) AS "is_left_out!""#,
        state.chain,
        version,
        state.since,
        state.last,
        at,
        why,
        repeated_clash
    );
    run!(pool, "skip_run", query.fetch_one)
}

/// The job that a person creates for a period.
pub struct PeriodJob<'a> {
    pub id: Uuid,
    pub key: &'a str,
    pub scope: serde_json::Value,
}

/// The outcome of a person's decision about an open period.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub enum Closing {
    Closed,
    NotOpen,
    /// After a restore, no job is created until a person has confirmed the schedule's last run.
    Held,
    KeyTaken,
}

/// Closes an open period, with a job or without one.
pub async fn close_period(
    pool: &Pool,
    period: i64,
    person: &str,
    job: Option<&PeriodJob<'_>>,
) -> Result<Closing, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::close_period
           SELECT to_jsonb(close_period($1, $2, $3, $4, $5)) AS "closing!: Json<Closing>""#,
        period,
        person,
        job.map(|job| job.id),
        job.map(|job| job.key),
        job.map(|job| &job.scope)
    );
    Ok(run!(pool, "close_period", query.fetch_one)?.0)
}

/// The outcome of a run that a person started before its scheduled time.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub enum EarlyRun {
    Created,
    /// The schedule has had another run, or was changed, since it was read.
    Moved,
    /// After a restore, no job is created until a person has confirmed the schedule's last run.
    Held,
    KeyTaken,
}

/// Ends the schedule's current period at `end`, and creates its job.
pub async fn run_now(
    pool: &Pool,
    state: &ScheduleState,
    end: OffsetDateTime,
    person: &str,
    job: &PeriodJob<'_>,
) -> Result<EarlyRun, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::run_schedule_now
           SELECT to_jsonb(run_schedule_now($1, $2, $3, $4, $5, $6, $7, $8)) AS "run!: Json<EarlyRun>""#,
        state.chain,
        &state.schedule as _,
        state.last,
        end,
        person,
        job.id,
        job.key,
        job.scope
    );
    Ok(run!(pool, "run_schedule_now", query.fetch_one)?.0)
}

/// Records that the time since a removed schedule's last period needs no file. Returns false if the schedule has been
/// added again meanwhile.
pub async fn close_removed(pool: &Pool, chain: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::close_removed_schedule
           SELECT close_removed_schedule($1) AS "closed!""#,
        chain
    );
    run!(pool, "close_removed_schedule", query.fetch_one)
}

/// Records a person's confirmation of the last run that got its job. Returns false if the database knows a later one.
pub async fn state_last(pool: &Pool, state: &ScheduleState, last: OffsetDateTime) -> Result<bool, StoreError> {
    let query = sqlx::query!(
        "-- store::state_last_occurrence
         UPDATE schedules SET last_occurrence = $3, since = $3, known_system = system, known_timeline = timeline
         FROM database_history() WHERE destination_id = $1 AND name = $2 AND coalesce(last_occurrence <= $3, true)",
        state.destination,
        state.schedule.name,
        last
    );
    Ok(run!(pool, "state_last_occurrence", query.execute)?.rows_affected() == 1)
}

/// Announces the deadlines that were missed since the last call, and returns their jobs.
pub async fn report_missed_deadlines(pool: &Pool) -> Result<Vec<Uuid>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::report_missed_deadlines
           SELECT report_missed_deadlines() AS "job!""#
    );
    run!(pool, "report_missed_deadlines", query.fetch_all)
}
