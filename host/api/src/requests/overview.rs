//! What needs a person, and how deliveries are going.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_operations::attention::{last_days, overview};
use waybill_operations::text::times;
use waybill_rules::access::AccessRole;
use waybill_store::{self as store};

use crate::operation::{Context, Operation, Result};
use crate::route::{Route, Scope};

/// List what needs attention, in all tenants that you may see: at most 50 of each kind.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListConcerns {}

impl Operation for ListConcerns {
    type Answer = Vec<store::health::Concern>;
    const ROUTE: Route = Route { scope: Scope::Granted, ..Route::get("installation.concerns", "/concerns") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let tenants = context.caller.grants.tenants(AccessRole::Reader);
        overview::all_concerns(&context.pool, tenants.as_deref(), context.destinations()).await
    }
}

/// Count a tenant's jobs by state and over time, with the rows and delays of each destination.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowStatistics {
    #[serde(default)]
    pub period: Period,
    /// The time zone, such as `Europe/Berlin`; UTC by default.
    pub time_zone: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Period {
    Hour,
    #[default]
    Day,
    Month,
}

impl Operation for ShowStatistics {
    type Answer = store::statistics::Statistics;
    const ROUTE: Route = Route::get("job.statistics", "/statistics");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let (zone, now) = (times::zone(self.time_zone)?, store::attention::days::present(&context.pool).await?.now);
        let bounds = match self.period {
            Period::Hour => last_days::clock_bounds(&zone, now, 30, 2),
            Period::Day => last_days::clock_bounds(&zone, now, 24, 60),
            Period::Month => last_days::day_bounds(&zone, now)?,
        };
        Ok(store::statistics::read(&context.pool, context.tenant, &bounds).await?)
    }
}
