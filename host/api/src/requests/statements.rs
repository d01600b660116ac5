//! A destination's statement for a month.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_operations::statement::{self, Statement};
use waybill_rules::access::AccessRole;

use crate::operation::{Context, Operation, Result};
use crate::route::Route;

/// Show the files delivered to a destination in a month, with their rows, sums and approvers.
///
/// Resends and unknown outcomes have separate totals. `notes` says what the totals cannot show.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowStatement {
    /// The destination's name or id.
    pub destination: String,
    /// Such as `2026-12`, or `last`. By default it is the current one.
    pub month: Option<String>,
    /// The zone in which the month begins and ends. By default it is the destination's.
    pub time_zone: Option<String>,
    /// Show each run as one line instead of listing its pieces. This always applies without the role `downloader`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_run: bool,
}

impl Operation for ShowStatement {
    type Answer = Statement;
    const ROUTE: Route = Route::get("destination.statement", "/destinations/{destination}/statement");

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let Self { destination, month, time_zone, by_run } = self;
        let by_run = by_run || !context.has_role(AccessRole::Downloader);
        Box::pin(statement::read(&context.pool, context.tenant, &destination, month.as_deref(), time_zone, by_run))
            .await
    }
}
