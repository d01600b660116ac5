//! Which periods of a destination's schedules have no job, and what a person can do about each.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};
use waybill_rules::schedule::Schedule;
use waybill_rules::schedule_warnings::{self, Warning};
use waybill_store::schedules::{ScheduleState, ScheduleStatus};

/// A run that is due gets its job within a second or two, so it does not count as open at once.
const OPEN_AFTER: Duration = Duration::seconds(10);
/// A run that is due for longer than this means that no host runs the schedule.
const OVERDUE_AFTER: Duration = Duration::MINUTE;

/// Why a second schedule for the same rows waits, and what to do.
pub const OVERLAP: &str = "it would send the rows of an earlier schedule again; remove it and add its times to that \
    schedule's `cron`, or let it run with `waybill partner resume NAME --schedule NAME --allow-overlap --reason WHY`";

/// A stretch of time whose rows are in no job.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct OpenPeriod {
    /// RFC 3339, with the offset of the schedule's zone.
    pub start: String,
    /// The first instant after it.
    pub end: String,
    pub cause: Cause,
    /// The cause in words.
    pub why: String,
}

/// Why a period has no job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "OpenPeriodCause")]
pub enum Cause {
    /// Its run could not be given a job. A person sends or skips it.
    NoJob,
    /// Its runs are due, and get their jobs once the schedule goes on.
    Due,
    /// The schedule was removed. If it returns, its next period covers this one.
    Removed,
}

/// The schedules of a list, in one slice for each destination.
pub fn by_destination(all: &[ScheduleState]) -> impl Iterator<Item = &[ScheduleState]> {
    all.chunk_by(|one, other| one.destination == other.destination)
}

/// Warnings about likely mistakes in the active schedules of one destination.
pub fn warnings(of_destination: &[ScheduleState]) -> Vec<Warning> {
    let active: Vec<Schedule> =
        of_destination.iter().filter(|state| !state.is_removed()).map(|state| state.schedule.0.clone()).collect();
    let Some(any) = of_destination.first() else { return Vec::new() };
    let mut all = schedule_warnings::warnings(&active, &any.parameters, any.now);
    all.retain(|warning| !(warning.is_overlap() && any.rows.ignores_periods(&any.parameters)));
    if of_destination.iter().all(|state| state.repeated_schedule(of_destination).is_none()) {
        all.retain(|warning| !warning.sends_rows_twice());
    }
    all
}

/// A schedule's open periods, oldest first.
pub fn open_periods(state: &ScheduleState, of_destination: &[ScheduleState]) -> Vec<OpenPeriod> {
    let zone = state.schedule.zone();
    let period = |start, end, cause, why: &str| OpenPeriod {
        start: zone.rfc_3339(start),
        end: zone.rfc_3339(end),
        cause,
        why: why.to_owned(),
    };
    let mut all: Vec<_> = state
        .runs_without_job
        .iter()
        .map(|run| period(run.period_start.0, run.period_end.0, Cause::NoJob, &run.why))
        .collect();
    if let Some((start, end)) = time_since_removal(state, of_destination) {
        all.push(period(start, end, Cause::Removed, "the schedule was removed"));
    }
    if let Some(first) = due_for(state, if state.awaits_confirmation() { Duration::ZERO } else { OPEN_AFTER }) {
        let end = state.schedule.latest_through(state.now).map_or(first, |latest| latest.max(first));
        let why = if state.awaits_confirmation() {
            "the schedule is waiting to be resumed"
        } else {
            "no host has run the schedule yet"
        };
        all.push(period(state.position().next_start(&state.schedule), end, Cause::Due, why));
    }
    all
}

/// The time after a removed schedule's last period, up to where another schedule of the same scope takes over.
pub fn time_since_removal(
    state: &ScheduleState,
    of_destination: &[ScheduleState],
) -> Option<(OffsetDateTime, OffsetDateTime)> {
    if state.status.0 != ScheduleStatus::Removed {
        return None;
    }
    let next_start = |one: &ScheduleState| one.position().next_start(&one.schedule);
    let start = next_start(state);
    let successors = of_destination.iter().filter(|other| {
        other.schedule.scope == state.schedule.scope && (!other.is_removed() || next_start(other) > start)
    });
    let end = successors.map(|other| other.position().first_start(&other.schedule)).min().unwrap_or(state.now);
    (start < end).then_some((start, end))
}

/// True if a run has been due for so long that no host seems to run the schedule.
pub fn is_overdue(state: &ScheduleState) -> bool {
    !state.awaits_confirmation() && due_for(state, OVERDUE_AFTER).is_some()
}

/// Says what a person must do about the schedule, and with which command.
pub fn problem(state: &ScheduleState, open: &[OpenPeriod]) -> Option<&'static str> {
    let has = |cause| open.iter().any(|period| period.cause == cause);
    Some(if state.is_paused() {
        "the database was restored, or a host with an older bundle brought the schedule back; it is paused until you \
         enter the time of its last run: `waybill partner resume NAME --last-run TIME`"
    } else if state.awaits_confirmation() {
        OVERLAP
    } else if is_overdue(state) {
        "it is overdue: no host with the role upkeep has its bundle, with this schedule and its queries; see `waybill doctor`"
    } else if has(Cause::NoJob) {
        "a run got no job; create one with `waybill job retry --destination NAME --schedule NAME`, or use `waybill job give-up --destination NAME --schedule NAME` if the partner has those rows"
    } else if has(Cause::Removed) {
        "it was removed; put it back to export the time since its last period, or close that with `waybill job give-up --destination NAME --schedule NAME`"
    } else {
        return None;
    })
}

/// The oldest run without a job, if it has been due for at least this long.
fn due_for(state: &ScheduleState, at_least: Duration) -> Option<OffsetDateTime> {
    state
        .position()
        .coming_runs(&state.schedule)
        .next()
        .filter(|run| !state.is_removed() && state.now - *run >= at_least)
}
