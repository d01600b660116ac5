//! A tenant's schedules. They are written in `destinations.toml`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::destinations::schedules::{self, OpenPeriod};
use waybill_operations::text::words;
use waybill_operations::{Message, OperationError, destinations};
use waybill_rules::access::AccessRole;
use waybill_rules::calendar::OnDayOff;
use waybill_store::scheduled_jobs::OutdatedJob;
use waybill_store::schedules::{ScheduleState, ScheduleStatus};
use waybill_store::{self as store, Timestamp};

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// List schedules with their next runs.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListSchedules {
    /// How many runs of each; 3 by default.
    pub runs: Option<u8>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent key of the JSON")]
pub struct ScheduleSummary {
    #[serde(default)]
    pub tenant: Uuid,
    pub destination: Uuid,
    pub destination_name: String,
    pub name: String,
    /// Multiple patterns are separated by `; `.
    pub cron: String,
    pub time_zone: String,
    /// What happens to a run on a day off. Null if the schedule has no days off.
    pub on_day_off: Option<OnDayOff>,
    /// RFC 3339, with the offset of its zone.
    pub last_run: Option<String>,
    pub next_runs: Vec<String>,
    /// What needs attention.
    pub problem: Option<String>,
    /// The periods that have no job, oldest first.
    pub open_periods: Vec<OpenPeriod>,
    /// The schedule is not in any active bundle. It is listed as long as it has open periods.
    pub removed: bool,
    /// It waits after a restore, until a person states its last run.
    pub held: bool,
    /// It sends the rows of an earlier schedule again, or waits because it would, and nobody has allowed that.
    #[serde(default)]
    pub overlaps: bool,
    /// A run has been due for a minute, so no host seems to run the schedule.
    #[serde(default)]
    pub overdue: bool,
    /// How many queued jobs were created for a query that has since changed.
    pub jobs_with_changed_query: usize,
    /// Likely mistakes in the destination's schedules.
    pub warnings: Vec<String>,
}

impl ScheduleSummary {
    /// The words about days off that follow its pattern and zone, with a blank before them.
    pub fn days_off_in_words(&self) -> String {
        self.on_day_off.map_or_default(|rule| format!(" ({})", rule.in_words()))
    }

    fn of(state: &ScheduleState, of_destination: &[ScheduleState], outdated: &[OutdatedJob], runs: u8) -> Self {
        let (schedule, zone, position) = (&state.schedule, state.schedule.zone(), state.position());
        let open_periods = schedules::open_periods(state, of_destination);
        let runs = if state.is_removed() { 0 } else { runs.into() };
        let jobs_with_changed_query = outdated.iter().filter(|job| job.chain == Some(state.chain)).count();
        let changed_query = (jobs_with_changed_query > 0 && !state.is_removed()).then_some(
            "it has queued jobs that were created for another query; let them use the current one with `waybill partner resume NAME --new-query`",
        );
        let calendar_ends =
            schedule.calendar.as_ref().filter(|_| !state.is_removed()).and_then(|calendar| calendar.warning(state.now));
        Self {
            tenant: state.tenant,
            destination: state.destination,
            destination_name: state.destination_name.clone(),
            name: schedule.name.clone(),
            cron: schedule.cron.clone(),
            time_zone: zone.name().to_owned(),
            on_day_off: schedule.rule_for_days_off(),
            last_run: state.last.map(|at| zone.rfc_3339(at)),
            next_runs: position.coming_runs(schedule).take(runs).map(|at| zone.rfc_3339(at)).collect(),
            problem: schedules::problem(state, &open_periods)
                .or(changed_query)
                .or(state.repeated_clash.as_deref())
                .map(str::to_owned),
            open_periods,
            removed: state.is_removed(),
            held: state.is_paused(),
            overlaps: state.repeated_schedule(of_destination).is_some(),
            overdue: schedules::is_overdue(state),
            jobs_with_changed_query,
            warnings: schedules::warnings(of_destination)
                .into_iter()
                .map(|warning| warning.text)
                .chain(calendar_ends)
                .chain(of_destination.iter().filter_map(|one| one.left_out.clone()))
                .collect(),
        }
    }
}

impl Operation for ListSchedules {
    type Answer = Vec<ScheduleSummary>;
    const ROUTE: Route = Route::get("schedule.list", "/schedules").across_tenants();

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let only = (context.tenants.len() == 1).then_some(context.tenant);
        let mut all = store::schedules::list(&context.pool, only).await?;
        all.retain(|state| context.tenants.contains(&state.tenant));
        let outdated = store::scheduled_jobs::outdated(&context.pool, only).await?;
        let mut summaries = Vec::new();
        for siblings in schedules::by_destination(&all) {
            summaries.extend(
                siblings.iter().map(|state| ScheduleSummary::of(state, siblings, &outdated, self.runs.unwrap_or(3))),
            );
        }
        summaries.retain(|one| context.sees(one.destination) && (!one.removed || !one.open_periods.is_empty()));
        Ok(summaries)
    }
}

/// All schedules of a destination, removed ones too, provided that one of them has this name.
pub(super) async fn schedules_around(context: &Context, destination: &str, name: &str) -> Result<Vec<ScheduleState>> {
    let destination = destinations::existing(&context.pool, context.tenant, destination).await?;
    let mut all = store::schedules::list(&context.pool, Some(context.tenant)).await?;
    all.retain(|state| state.destination == destination);
    if all.iter().any(|state| state.schedule.name == name) { Ok(all) } else { Err(no_such_schedule()) }
}

fn no_such_schedule() -> OperationError {
    OperationError::not_found(
        "NoSuchSchedule",
        Message::new("The destination has no such schedule; see `waybill partner show`."),
    )
}

/// Confirm the last run of a schedule for which a job was created.
///
/// After a restore, a schedule waits for this, and then catches up on later runs.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResumeSchedule {
    /// The destination's name or id.
    pub destination: String,
    pub schedule: String,
    /// The run at this time, or the last one before it.
    pub last: Timestamp,
    /// The partner's last period ends at `last` itself, although the schedule has no run at that time now.
    #[serde(default)]
    pub exactly: bool,
    pub reason: Words,
}

impl Operation for ResumeSchedule {
    type Answer = Done<ScheduleSummary>;
    const ROUTE: Route =
        Route::post("schedule.resume", "/destinations/{destination}/schedules/{schedule}/resume", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let all = schedules_around(context, &self.destination, &self.schedule).await?;
        let state = all
            .iter()
            .find(|state| state.schedule.name == self.schedule && !state.is_removed())
            .ok_or_else(no_such_schedule)?;
        if self.last.0 > state.now {
            return Err(OperationError::invalid("the last run cannot be in the future"));
        }
        let recorded = state.last.filter(|recorded| *recorded <= self.last.0);
        let rounded = state.schedule.latest_through(self.last.0).max(recorded).filter(|_| !self.exactly);
        let last = rounded.unwrap_or(self.last.0);
        let uses_period = state.parameters.iter().any(|name| name == "period_start");
        let times_have_changed = state.since > state.last.unwrap_or(state.began_at);
        if !state.is_paused() && state.runs_without_job.is_empty() {
            return Err(OperationError::conflict(
                "NotWaiting",
                Message::new("The schedule is not waiting for a confirmation."),
            ));
        } else if (times_have_changed || (state.is_paused() && uses_period)) && last < self.last.0 {
            // The stated time may be a run of an earlier version of the schedule, or one that a person started. The
            // rows up to it would then be sent twice.
            let text = format!(
                "The schedule has no run at this time. If the partner's last period ends at this time, as after Run now or a change \
                 of the times, add `--exactly`. If it ends with the previous run, enter {}.",
                state.schedule.zone().rfc_3339(last)
            );
            return Err(OperationError::conflict("NotARun", Message::new(text)));
        } else if !store::schedules::state_last(&context.pool, state, last).await? {
            let text = format!(
                "The run of {} already has a job. Give that run or a later one.",
                words::at(state.last.unwrap_or(state.now))
            );
            return Err(OperationError::conflict("TooEarly", Message::new(text)));
        }
        let mut sentence = format!("Jobs will be created for the runs after {}.", state.schedule.zone().rfc_3339(last));
        let mut resumed = ScheduleState {
            last: Some(last),
            since: last,
            now: last,
            status: ScheduleStatus::Active.into(),
            ..state.clone()
        };
        // Without a restore, the confirmation can only be about runs that got no job. It says that the partner has
        // their rows.
        if !state.is_paused() {
            for run in std::mem::take(&mut resumed.runs_without_job.0) {
                store::schedules::close_period(&context.pool, run.id, &context.by(), None).await?;
            }
            sentence.push_str(" Its open periods are closed without a job.");
        }
        let outdated = store::scheduled_jobs::outdated(&context.pool, Some(context.tenant)).await?;
        Ok(Done::new("Resumed", sentence, ScheduleSummary::of(&resumed, &all, &outdated, 3)))
    }
}

/// Let a schedule send the rows that an earlier schedule sends too.
///
/// A second schedule for the same rows waits for this, and then catches up on its runs.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AllowOverlap {
    /// The destination's name or id.
    pub destination: String,
    pub schedule: String,
    pub reason: Words,
}

impl Operation for AllowOverlap {
    type Answer = Done<ScheduleSummary>;
    const ROUTE: Route = Route::post(
        "schedule.allow_overlap",
        "/destinations/{destination}/schedules/{schedule}/allow-overlap",
        AccessRole::Operator,
    );

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let is_named = |state: &&ScheduleState| state.schedule.name == self.schedule && !state.is_removed();
        let all = schedules_around(context, &self.destination, &self.schedule).await?;
        let state = all.iter().find(is_named).ok_or_else(no_such_schedule)?;
        let Some(earlier) = state.repeated_schedule(&all) else {
            let text =
                "The schedule needs no confirmation, because it repeats no earlier one, or is already allowed to.";
            return Err(OperationError::conflict("NotWaiting", Message::new(text)));
        };
        if !store::schedules::allow_overlap(&context.pool, state.chain).await? {
            return Err(no_such_schedule());
        }
        let sentence = format!(
            "The schedules {} and {} both run, so each row is sent twice.",
            earlier.schedule.name, self.schedule
        );
        let all = schedules_around(context, &self.destination, &self.schedule).await?;
        let state = all.iter().find(is_named).ok_or_else(no_such_schedule)?;
        let outdated = store::scheduled_jobs::outdated(&context.pool, Some(context.tenant)).await?;
        Ok(Done::new("Resumed", sentence, ScheduleSummary::of(state, &all, &outdated, 3)))
    }
}
