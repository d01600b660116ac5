//! A tenant's destinations, and stopping and starting their jobs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::actions::command_line;
use waybill_operations::actions::names::Names;
use waybill_operations::destinations::{DestinationSummary, SwitchRequest};
use waybill_operations::destinations::{destination_profile, retirement};
use waybill_operations::{Action, OperationError, destinations};
use waybill_rules::access::AccessRole;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_store::retirements::{self, StillOwed};

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

const NO_LONGER_RETIRED: &str =
    "The destination is no longer retired. The next run of each schedule covers the whole time since its last one.";

/// List destinations, and what each waits for.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListDestinations {
    /// Also list the retired destinations.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
}

impl Operation for ListDestinations {
    type Answer = Vec<DestinationSummary>;
    const ROUTE: Route = Route::get("destination.list", "/destinations").across_tenants();

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        destinations::list(&context.pool, &context.tenants, context.destinations(), self.retired).await
    }
}

/// Disable a destination: its jobs wait until it is enabled. Deliveries in progress finish.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PauseDestination {
    /// The destination's name or id.
    pub destination: String,
    pub reason: Words,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Switch {
    pub destination: Uuid,
}

impl Operation for PauseDestination {
    type Answer = Done<Switch>;
    const ROUTE: Route = Route::post("destination.pause", "/destinations/{destination}/pause", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let request = SwitchRequest { destination: self.destination, by: context.by(), reason: self.reason.0 };
        let answer = destinations::disable(&context.pool, context.tenant, &request).await?;
        let sentence = if answer.was_enabled {
            "its jobs wait in the queue; deliveries in progress finish"
        } else {
            "it was already disabled; the reason is recorded"
        };
        Ok(Done::new("Disabled", sentence, Switch { destination: answer.destination }))
    }
}

/// Retire a destination: end its schedules and expected files, refuse new jobs, and say what is still owed.
///
/// Nothing is canceled or written off, and the partner's answers are still read. Resuming the destination undoes it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RetireDestination {
    /// The destination's name or id.
    pub destination: String,
    /// Needed unless this is a dry run.
    pub reason: Option<Words>,
    /// Only show what is still owed.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Retirement {
    pub destination: Uuid,
    pub owed: StillOwed,
}

impl Operation for RetireDestination {
    type Answer = Done<Retirement>;
    const ROUTE: Route = Route::post("destination.retire", "/destinations/{destination}/retire", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let pool = &context.pool;
        let destination = destinations::existing(pool, context.tenant, &self.destination).await?;
        let (outcome, what, owed) = if self.dry_run {
            ("DryRun", "Nothing was changed.", retirements::still_owed(pool, destination).await?)
        } else {
            let reason = self.reason.ok_or_else(|| OperationError::invalid("give a reason, or ask for a dry run"))?;
            let what = "The destination's schedules are stopped, and it accepts no new jobs. Its history is kept. To undo \
                 this, resume it.";
            ("Retired", what, retirements::retire(pool, destination, &context.by(), &reason.0).await?)
        };
        let names = Names::read(pool, context.tenant, Some(destination)).await?;
        let sentence = format!(
            "{what}\n{}",
            retirement::in_words(&owed, TenantId(context.tenant), DestinationId(destination), &names)
        );
        Ok(Done::new(outcome, sentence, Retirement { destination, owed }))
    }
}

/// Enable a disabled or retired destination. If its server was ever checked, the last check must have passed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EnableDestination {
    /// The destination's name or id.
    pub destination: String,
    pub reason: Words,
}

impl Operation for EnableDestination {
    type Answer = Done<Switch>;
    const ROUTE: Route = Route::post("destination.enable", "/destinations/{destination}/enable", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let request = SwitchRequest { destination: self.destination, by: context.by(), reason: self.reason.0 };
        let answer = destinations::enable(&context.pool, context.tenant, &request).await?;
        let sentence = if answer.was_enabled {
            "it was already enabled; the reason is recorded".to_owned()
        } else if answer.was_retired {
            format!("{NO_LONGER_RETIRED} {}", jobs_tried(answer.woken))
        } else {
            format!("The partner's jobs can start again. {}", jobs_tried(answer.woken))
        };
        Ok(Done::new("Enabled", sentence, Switch { destination: answer.destination }))
    }
}

/// Resume a destination that is unreachable, needs attention, or is disabled or retired.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResumeDestination {
    /// The destination's name or id.
    pub destination: String,
    pub reason: Option<Words>,
    /// Leave a disabled destination disabled.
    #[serde(default)]
    pub keep_disabled: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Resumption {
    pub destination: Uuid,
    pub attention_why: Option<String>,
    pub was_paused: bool,
    /// How many jobs are tried now; null while something still blocks it.
    pub woken: Option<i64>,
    /// It is disabled, and stays so until it is enabled.
    #[serde(default)]
    pub disabled: bool,
}

impl Operation for ResumeDestination {
    type Answer = Done<Resumption>;
    const ROUTE: Route = Route::post("destination.resume", "/destinations/{destination}/resume", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let destinations::Resumption { destination, before, mut woken, is_disabled } =
            destinations::resume(&context.pool, context.tenant, &self.destination, &context.by()).await?;
        let enables = woken.is_none() && !self.keep_disabled;
        let (mut was_disabled, mut was_retired) = (false, false);
        if enables {
            let reason = self.reason.map_or_else(|| "resumed".to_owned(), |reason| reason.0);
            let request = SwitchRequest { destination: self.destination, by: context.by(), reason };
            let enabled = destinations::enable(&context.pool, context.tenant, &request).await?;
            (woken, was_disabled, was_retired) = (enabled.woken, !enabled.was_enabled, enabled.was_retired);
        }
        let (disabled, was_paused) = (is_disabled && !enables, before.was_paused || enables);
        let tried = if disabled {
            let names = Names::read(&context.pool, context.tenant, Some(destination)).await?;
            let enable =
                command_line::command_with(&Action::EnableDestination { tenant: context.tenant, destination }, &names);
            format!("The destination is disabled, so its jobs keep waiting. To enable it, run `{enable}`.")
        } else {
            jobs_tried(woken)
        };
        let (outcome, sentence) = match (&before.attention_why, was_paused) {
            _ if was_retired => ("Resumed", format!("Resumed. {NO_LONGER_RETIRED} {tried}")),
            (Some(why), _) => ("Resumed", format!("Resumed. The problem was: {why}\n{tried}")),
            (None, true) if was_disabled => ("Resumed", format!("Resumed. It had been disabled. {tried}")),
            (None, true) => ("Resumed", format!("Resumed. It had been unreachable. {tried}")),
            (None, false) if woken.is_none() => ("WasReady", tried),
            (None, false) => ("WasReady", format!("The destination was already ready. {tried}")),
        };
        Ok(Done::new(
            outcome,
            sentence,
            Resumption { destination, attention_why: before.attention_why, was_paused, woken, disabled },
        ))
    }
}

fn jobs_tried(woken: Option<i64>) -> String {
    match woken {
        None => "Still blocked; `waybill partner list` shows why.".to_owned(),
        Some(0) => "No jobs are waiting.".to_owned(),
        Some(1) => "1 waiting job is tried now.".to_owned(),
        Some(several) => format!("{several} waiting jobs are tried now."),
    }
}

/// Show a destination: its contract in words, and the last check of its server.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowDestination {
    /// The destination's name or id.
    pub destination: String,
}

impl Operation for ShowDestination {
    type Answer = destination_profile::DestinationProfile;
    const ROUTE: Route = Route::get("destination.show", "/destinations/{destination}");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        destination_profile::read(&context.pool, context.tenant, &self.destination).await
    }
}
