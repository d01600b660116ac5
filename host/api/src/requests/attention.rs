//! Requests for the files of a day and for what needs attention, and to dismiss a file that is no longer owed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::attention::day::{self, Day, DayQuery, TenantDay};
use waybill_operations::attention::dismiss::{OneDismissal, dismiss};
use waybill_operations::attention::last_days::{self, LastDays};
use waybill_operations::attention::overview::{self, Attention};
use waybill_operations::attention::states::{FileState, label, reason};
use waybill_operations::explain::{self, JobAdvice};
use waybill_operations::text::times;
use waybill_operations::text::words::counted;
use waybill_operations::{OperationError, destinations};
use waybill_rules::access::AccessRole;
use waybill_rules::job::model::Job;
use waybill_store::LARGEST_PAGE;
use waybill_store::attention::problems;

use super::fields::{Done, Limit, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::{Route, Scope};

/// List the files due on one day, with a summary of the day.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowDay {
    /// Such as `2026-12-24`, `yesterday`, `tomorrow` or `tuesday`. By default today.
    pub date: Option<String>,
    /// The time zone, such as `Europe/Berlin`; UTC by default.
    pub time_zone: Option<String>,
    /// Only this destination, by its name or id.
    pub destination: Option<String>,
    #[serde(default)]
    pub limit: Limit,
    /// The `next` value of the previous page.
    pub cursor: Option<String>,
}

impl Operation for ShowDay {
    type Answer = Day;
    const ROUTE: Route = Route::get("day.show", "/day").across_tenants();

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        const MOST_SKIPPED: u16 = 20_000;
        let skip = self.cursor.map_or(Some(0), |cursor| cursor.parse().ok()).filter(|skip| *skip <= MOST_SKIPPED);
        let skip = skip.ok_or_else(|| {
            OperationError::invalid("cursor must be the `next` of a page, and a day lists at most 20,000 files; choose one destination, or list the jobs")
        })?;
        let destinations = match &self.destination {
            Some(typed) => Some(vec![destinations::existing(&context.pool, context.tenant, typed).await?]),
            None => context.destinations().map(<[_]>::to_vec),
        };
        let query =
            DayQuery { date: self.date, zone: times::zone(self.time_zone)?, destinations, skip, limit: self.limit.0 };
        day::read(&context.pool, &context.tenants, query).await
    }
}

/// List the files due on one day for each tenant, with a summary of each tenant's day.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowDayByTenant {
    /// Such as `2026-12-24`, `yesterday`, `tomorrow` or `tuesday`. By default today.
    pub date: Option<String>,
    /// The time zone, such as `Europe/Berlin`; UTC by default.
    pub time_zone: Option<String>,
    /// The most files of each tenant. `day.show` lists further pages.
    #[serde(default)]
    pub limit: Limit,
}

impl Operation for ShowDayByTenant {
    type Answer = Vec<TenantDay>;
    const ROUTE: Route = Route::get("day.by_tenant", "/day/tenants").across_tenants();

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (zone, destinations) = (times::zone(self.time_zone)?, context.destinations().map(<[_]>::to_vec));
        let query = DayQuery { date: self.date, zone, destinations, skip: 0, limit: self.limit.0 };
        day::read_by_tenant(&context.pool, &context.tenants, query).await
    }
}

/// Summarize each of a destination's last 30 days, and show its last and next delivery.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowLastDays {
    /// A name or an id. By default, the first 50 destinations by name are returned.
    pub destination: Option<String>,
    /// In place of `destination`: the ids of up to 50 destinations. Unknown ids are left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub destinations: Vec<Uuid>,
    /// The time zone, such as `Europe/Berlin`; UTC by default.
    pub time_zone: Option<String>,
}

impl ShowLastDays {
    pub const MOST_DESTINATIONS: usize = 50;
}

impl Operation for ShowLastDays {
    type Answer = Vec<LastDays>;
    const ROUTE: Route = Route::get("day.last_days", "/last-days");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (pool, tenant, within) = (&context.pool, context.tenant, context.destinations());
        let wanted = match (&self.destination, self.destinations.len()) {
            (Some(typed), 0) => vec![destinations::existing(pool, tenant, typed).await?],
            (None, 0) => {
                let all = destinations::list(pool, &[tenant], within, false).await?;
                all.iter().take(Self::MOST_DESTINATIONS).map(|one| one.destination).collect()
            }
            (None, ..=Self::MOST_DESTINATIONS) => {
                let named = destinations::states(pool, tenant, Some(&self.destinations)).await?;
                named.iter().map(|one| one.id).filter(|id| within.is_none_or(|own| own.contains(id))).collect()
            }
            _ => return Err(OperationError::invalid("give either `destination`, or up to 50 ids in `destinations`")),
        };
        last_days::read(pool, tenant, &wanted, &times::zone(self.time_zone)?).await
    }
}

/// List everything that needs attention, in all tenants that you may see.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowAttention {}

impl Operation for ShowAttention {
    type Answer = Attention;
    const ROUTE: Route = Route { scope: Scope::Granted, ..Route::get("installation.attention", "/attention") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let tenants = context.caller.grants.tenants(AccessRole::Reader);
        overview::read(&context.pool, tenants.as_deref(), context.destinations(), context.caller.token).await
    }
}

/// Show the recommended action and the open amount of up to 50 jobs.
///
/// The advice is that of each job's explanation. A job that you may not see is left out.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListAdvice {
    /// The full ids of the jobs.
    #[serde(default)]
    pub jobs: Vec<Uuid>,
}

impl Operation for ListAdvice {
    type Answer = Vec<JobAdvice>;
    const ROUTE: Route = Route { scope: Scope::Granted, ..Route::get("installation.advice", "/attention/advice") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        if self.jobs.len() > 50 {
            return Err(OperationError::invalid("name at most 50 jobs"));
        }
        let is_visible = |job: &Job| {
            context.caller.grants.allow(AccessRole::Reader, Some(job.tenant)) && context.sees(job.destination)
        };
        Box::pin(explain::advise(&context.pool, &self.jobs, is_visible)).await
    }
}

/// Dismiss up to 500 undelivered files, with a result for each.
///
/// Dismissing sends nothing and cancels nothing, and a dismissed job can still be retried. An unknown outcome cannot be
/// dismissed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DismissJobs {
    /// The jobs, by id or delivery key. An expected file that has no job is named by the id of its problem.
    #[serde(default)]
    pub jobs: Vec<String>,
    /// In place of `jobs`: all files of this destination that need attention.
    pub destination: Option<String>,
    pub reason: Words,
    /// With `destination`: only list the files.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Dismissals {
    pub answers: Vec<OneDismissal>,
}

impl Operation for DismissJobs {
    type Answer = Done<Dismissals>;
    const ROUTE: Route = Route::post("job.dismiss", "/dismissals", AccessRole::Operator);

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (named, more) = match (&self.destination, self.jobs.len()) {
            (Some(destination), 0) => {
                let (found, more) = open_at(context, destination).await?;
                if self.dry_run {
                    let sentence = format!("{} can be dismissed.{more}", counted(found.len() as u64, "file"));
                    return Ok(Done::new("DryRun", sentence, Dismissals { answers: found }));
                }
                (found.into_iter().map(|one| one.job).collect(), more)
            }
            (None, 1..=500) if !self.dry_run => (self.jobs, ""),
            _ => {
                return Err(OperationError::invalid(
                    "name 1 to 500 jobs, or else a destination; only a destination has a dry run",
                ));
            }
        };
        let (mut answers, within) = (Vec::new(), context.destinations());
        for typed in &named {
            answers.push(
                dismiss(&context.pool, context.tenant, within, typed, &context.caller.name, &self.reason.0).await?,
            );
        }
        let dismissed = answers.iter().filter(|one| one.outcome == "Dismissed").count();
        let sentence = format!("You dismissed {dismissed} of {}.{more}", counted(answers.len() as u64, "file"));
        Ok(Done::new("Answered", sentence, Dismissals { answers }))
    }
}

/// The files of a destination that can be dismissed, and a sentence if there are more than one request takes.
async fn open_at(context: &Context, typed: &str) -> Result<(Vec<OneDismissal>, &'static str)> {
    let destination = destinations::existing(&context.pool, context.tenant, typed).await?;
    let open = problems::list(&context.pool, Some(&[context.tenant]), Some(&[destination]), LARGEST_PAGE + 1).await?;
    let mut found: Vec<_> = (open.listed.into_iter().filter(|problem| problem.state != FileState::Unknown))
        .map(|problem| OneDismissal {
            job: problem.job.unwrap_or(problem.id).to_string(),
            delivery_key: problem.delivery_key,
            outcome: "DryRun".to_owned(),
            sentence: format!(
                "{}. {}",
                label(problem.state),
                reason(problem.state, problem.why.as_deref()).unwrap_or_default()
            )
            .trim_end()
            .to_owned(),
        })
        .collect();
    let more =
        if found.len() > LARGEST_PAGE.into() { " More need attention; repeat the request for those." } else { "" };
    found.truncate(LARGEST_PAGE.into());
    Ok((found, more))
}
