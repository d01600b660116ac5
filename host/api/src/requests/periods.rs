//! Requests about a schedule's periods: running the current one now, sending or skipping those that have no job, and
//! approving a changed query.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::destinations::schedules::time_since_removal;
use waybill_operations::{Message, OperationError, jobs};
use waybill_rules::access::AccessRole;
use waybill_store::schedules::{self, Closing, PeriodJob, RunWithoutJob, ScheduleState};
use waybill_store::{Timestamp, scheduled_jobs};

use super::fields::{Done, Words};
use super::schedules::schedules_around;
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// What a decision about periods was applied to.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DecidedPeriods {
    /// How many periods.
    pub periods: usize,
    /// The jobs that were created or approved for them, oldest first.
    pub jobs: Vec<Uuid>,
}

/// Send a destination's file now.
///
/// With a schedule, the file has the period since the last run, and the next scheduled run starts where it ends. Without
/// one, this creates an ordinary job.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RunNow {
    /// The destination's name or id.
    pub destination: String,
    /// Needed only if the destination has several.
    pub schedule: Option<String>,
    /// The query's parameters, for a destination without a schedule.
    #[serde(default)]
    pub scope: BTreeMap<String, String>,
    /// Generated if absent.
    pub delivery_key: Option<String>,
    /// The value from a dry run. If the schedule has run since, nothing is created.
    pub period_start: Option<Timestamp>,
    /// Only show what would be in the file.
    #[serde(default)]
    pub dry_run: bool,
}

impl Operation for RunNow {
    type Answer = Done<jobs::RunNowAnswer>;
    const ROUTE: Route = Route::post("destination.run_now", "/destinations/{destination}/runs", AccessRole::Creator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let Self { destination, schedule, scope, delivery_key, period_start, dry_run } = self;
        let request =
            jobs::RunNowRequest { destination, schedule, scope, delivery_key, period_start, dry_run, by: context.by() };
        let run = jobs::run_now(&context.pool, context.tenant, request).await?;
        Ok(match run.job {
            Some(job) => Done::new("Created", format!("Job {job} is queued. {}", run.contents), run),
            None => Done::new("DryRun", format!("Nothing was created. {}", run.contents), run),
        })
    }
}

/// Create jobs for scheduled runs that have none.
///
/// Each job has its run's period and time, and neither `deadline` nor `not_after`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SendPeriod {
    /// The destination's name or id.
    pub destination: String,
    pub schedule: String,
    /// Only the open period that starts at this time; by default all.
    pub start: Option<Timestamp>,
    /// For a single period; by default the key that a schedule without `key` would give it.
    pub delivery_key: Option<String>,
    pub reason: Words,
}

impl Operation for SendPeriod {
    type Answer = Done<DecidedPeriods>;
    const ROUTE: Route = Route::post(
        "schedule.send_period",
        "/destinations/{destination}/schedules/{schedule}/send-period",
        AccessRole::Operator,
    );

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let all = schedules_around(context, &self.destination, &self.schedule).await?;
        let runs = runs_without_job(&all, &self.schedule, self.start);
        if runs.is_empty() {
            return Err(not_open(
                "No matching run of this schedule is missing a job; see `waybill partner show`. To export the time \
                 since a schedule was removed, restore the schedule.",
            ));
        }
        if runs.len() > 1 && self.delivery_key.is_some() {
            return Err(OperationError::invalid(
                "several periods are open, and a key applies to only one; also give the period's start",
            ));
        }
        let mut created = Vec::new();
        for (state, run) in runs {
            let own_key = || state.schedule.default_key(state.destination, run.period_end.0);
            let key = self.delivery_key.clone().unwrap_or_else(own_key);
            jobs::check_key(&context.pool, context.tenant, &self.destination, &key).await?;
            let scope = state.schedule.scope_of_period(&run.scope, [run.period_start.0, run.period_end.0]);
            let job = PeriodJob { id: Uuid::now_v7(), key: &key, scope };
            let refusal = |code, why: &str| {
                let before = if created.is_empty() { "" } else { " The periods before it got their jobs." };
                let text = format!("The period from {} got no job: {why}.{before}", run.period_start);
                OperationError::conflict(code, Message::new(text))
            };
            match schedules::close_period(&context.pool, run.id, &context.by(), Some(&job)).await? {
                Closing::Closed => created.push(job.id),
                Closing::NotOpen => return Err(refusal("NotOpen", "somebody else has just decided about it")),
                Closing::KeyTaken => {
                    return Err(refusal("KeyTaken", &format!("the delivery key {key:?} is taken; give another")));
                }
                Closing::Held => {
                    let why = "it may have been sent during the time that a restore lost; end recovery mode and resume \
                         the schedule first";
                    return Err(refusal("Held", why));
                }
            }
        }
        let ids: Vec<_> = created.iter().map(Uuid::to_string).collect();
        let sentence = format!(
            "Created {}: {}.",
            waybill_operations::text::words::counted(ids.len() as u64, "job"),
            ids.join(", ")
        );
        Ok(Done::new("Created", sentence, DecidedPeriods { periods: created.len(), jobs: created }))
    }
}

/// Close a schedule's open periods without a job.
///
/// Their rows are then in no file of this schedule. It also closes the time since a removed schedule's last period.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SkipPeriod {
    /// The destination's name or id.
    pub destination: String,
    pub schedule: String,
    /// Only the open period that starts at this time; by default all.
    pub start: Option<Timestamp>,
    pub reason: Words,
}

impl Operation for SkipPeriod {
    type Answer = Done<DecidedPeriods>;
    const ROUTE: Route = Route::post(
        "schedule.skip_period",
        "/destinations/{destination}/schedules/{schedule}/skip-period",
        AccessRole::Operator,
    );

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let all = schedules_around(context, &self.destination, &self.schedule).await?;
        let mut periods = 0;
        for (_, run) in runs_without_job(&all, &self.schedule, self.start) {
            periods += usize::from(
                schedules::close_period(&context.pool, run.id, &context.by(), None).await? == Closing::Closed,
            );
        }
        for state in all.iter().filter(|state| state.schedule.name == self.schedule) {
            if time_since_removal(state, &all).is_some_and(|(start, _)| is_chosen(start.into(), self.start)) {
                periods += usize::from(schedules::close_removed(&context.pool, state.chain).await?);
            }
        }
        if periods == 0 {
            return Err(not_open(
                "The schedule has no open period there that could be skipped; see `waybill partner show`.",
            ));
        }
        let sentence = format!("The schedule will not export these rows. Periods closed without a job: {periods}.");
        Ok(Done::new("Skipped", sentence, DecidedPeriods { periods, jobs: Vec::new() }))
    }
}

/// Let a schedule's queued jobs use the current query.
///
/// Otherwise a scheduled job runs only with the query that was active when it was created.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApproveQuery {
    /// The destination's name or id.
    pub destination: String,
    pub schedule: String,
    pub reason: Words,
}

impl Operation for ApproveQuery {
    type Answer = Done<DecidedPeriods>;
    const ROUTE: Route = Route::post(
        "schedule.approve_query",
        "/destinations/{destination}/schedules/{schedule}/approve-query",
        AccessRole::Operator,
    );

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let all = schedules_around(context, &self.destination, &self.schedule).await?;
        let Some(state) = all.iter().find(|state| state.schedule.name == self.schedule && !state.is_removed()) else {
            let text = "The schedule was removed, so the current query may not suit its periods. Restore its bundle, or \
                 decide about each job: `waybill job explain` says how.";
            return Err(OperationError::conflict("Removed", Message::new(text)));
        };
        let outdated = scheduled_jobs::outdated(&context.pool, Some(context.tenant)).await?;
        let own: Vec<_> = outdated.iter().filter(|one| one.chain == Some(state.chain)).map(|one| one.job).collect();
        let mut jobs = scheduled_jobs::approve_queries(&context.pool, &own).await?;
        if jobs.is_empty() {
            return Err(OperationError::conflict(
                "NotWaiting",
                Message::new("No job of this schedule waits because of its query."),
            ));
        }
        jobs.sort_unstable();
        let sentence = format!("The waiting jobs will use the current query. Jobs approved: {}.", jobs.len());
        Ok(Done::new("Approved", sentence, DecidedPeriods { periods: jobs.len(), jobs }))
    }
}

/// The runs without a job in the schedules of this name. One of those schedules may be active, and others removed.
fn runs_without_job<'a>(
    all: &'a [ScheduleState],
    name: &str,
    start: Option<Timestamp>,
) -> Vec<(&'a ScheduleState, &'a RunWithoutJob)> {
    all.iter()
        .filter(|state| state.schedule.name == name)
        .flat_map(|state| state.runs_without_job.iter().map(move |run| (state, run)))
        .filter(|(_, run)| is_chosen(run.period_start, start))
        .collect()
}

/// Compares to the second, because people see and type a period's bounds without fractions.
fn is_chosen(start: Timestamp, chosen: Option<Timestamp>) -> bool {
    chosen.is_none_or(|chosen| chosen.0.unix_timestamp() == start.0.unix_timestamp())
}

fn not_open(text: &str) -> OperationError {
    OperationError::conflict("NotOpen", Message::new(text))
}
