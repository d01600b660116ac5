//! A tenant's schedules. They are written in `destinations.toml`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::{Message, OperationError, destinations, words};
use waybill_rules::access::AccessRole;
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
pub struct ScheduleSummary {
    pub destination: Uuid,
    pub destination_name: String,
    pub name: String,
    pub cron: String,
    pub time_zone: String,
    /// RFC 3339, with the offset of its zone.
    pub last_run: Option<String>,
    pub next_runs: Vec<String>,
    /// What a person must see to.
    pub problem: Option<String>,
}

impl ScheduleSummary {
    fn of(state: store::schedules::ScheduleState, runs: u8) -> Self {
        let (schedule, zone) = (&state.schedule, state.schedule.zone());
        let mut next = schedule.after(state.last.unwrap_or(state.since).max(state.since)).peekable();
        let problem = match next.peek() {
            _ if state.held => Some(
                "the database was restored; it waits until a person states its last run: `waybill schedule resume --help`",
            ),
            Some(due) if state.now - *due > time::Duration::MINUTE => {
                Some("it is overdue: no host with the role upkeep has its bundle")
            }
            _ => None,
        };
        Self {
            destination: state.destination,
            destination_name: state.destination_name,
            name: schedule.name.clone(),
            cron: schedule.cron.clone(),
            time_zone: zone.name().to_owned(),
            last_run: state.last.map(|at| zone.rfc_3339(at)),
            next_runs: next.take(runs.into()).map(|at| zone.rfc_3339(at)).collect(),
            problem: problem.map(str::to_owned).or(state.problem),
        }
    }
}

impl Operation for ListSchedules {
    type Answer = Vec<ScheduleSummary>;
    const ROUTE: Route = Route::get("schedule.list", "/schedules");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let all = store::schedules::list(&context.pool, Some(context.tenant)).await?;
        Ok(all.into_iter().map(|state| ScheduleSummary::of(state, self.runs.unwrap_or(3))).collect())
    }
}

/// State the last run of a schedule that had its job.
///
/// After a restore, a schedule waits for this. The runs after it are made up for.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResumeSchedule {
    /// The destination's name or id.
    pub destination: String,
    pub schedule: String,
    /// The run at this time, or the last one before it.
    pub last: Timestamp,
    pub reason: Words,
}

impl Operation for ResumeSchedule {
    type Answer = Done<ScheduleSummary>;
    const ROUTE: Route =
        Route::post("schedule.resume", "/destinations/{destination}/schedules/{schedule}/resume", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let destination = destinations::existing(&context.pool, context.tenant, &self.destination).await?;
        let mut all = store::schedules::list(&context.pool, Some(context.tenant)).await?.into_iter();
        let missing = || {
            OperationError::not_found(
                "NoSuchSchedule",
                Message::new("The destination has no such schedule; see `waybill schedule list`."),
            )
        };
        let state = all
            .find(|state| state.destination == destination && state.schedule.name == self.schedule)
            .ok_or_else(missing)?;
        if self.last.0 > state.now {
            return Err(OperationError::invalid("the last run cannot be in the future"));
        }
        let recorded = state.last.filter(|recorded| *recorded <= self.last.0);
        let last = state.schedule.latest_through(self.last.0).max(recorded).unwrap_or(self.last.0);
        if !(state.held || state.problem.is_some()) {
            return Err(OperationError::conflict(
                "NotWaiting",
                Message::new("The schedule does not wait for anybody."),
            ));
        } else if !store::schedules::state_last(&context.pool, &state, last).await? {
            let text = format!(
                "The run of {} has a job already. State that one, or a later.",
                words::at(state.last.unwrap_or(state.now))
            );
            return Err(OperationError::conflict("TooEarly", Message::new(text)));
        }
        let sentence = format!("Its runs after {} get their jobs.", state.schedule.zone().rfc_3339(last));
        let state = store::schedules::ScheduleState {
            last: Some(last),
            since: last,
            now: last,
            held: false,
            problem: None,
            ..state
        };
        Ok(Done::new("Resumed", sentence, ScheduleSummary::of(state, 3)))
    }
}
