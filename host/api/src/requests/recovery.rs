//! The request that recovers from a database restore with the hosts' journals.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use waybill_operations::recover::{RecoveryPlan, recover};
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Role;
use waybill_store::recover::RecoveryRequest;

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::{Route, Scope};

/// Restore lost deliveries from the hosts' journals, and end recovery mode if no journal is missing.
///
/// Without `confirm`, this only shows the plan.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoverDatabase {
    /// The `code` of the plan that you have read. You state that its list of hosts is complete.
    pub confirm: Option<String>,
    /// Another host has delivered since the backup, and its journal is lost. Recovery mode then stays on.
    #[serde(default)]
    pub host_missing: bool,
    /// Confirms that Waybill did not send the `unknown_files` in the partners' folders.
    #[serde(default)]
    pub anyway: bool,
    pub reason: Option<Words>,
}

impl Operation for RecoverDatabase {
    type Answer = Done<RecoveryPlan>;
    const ROUTE: Route = Route {
        scope: Scope::Installation,
        login: Role::Corrector,
        ..Route::post("database.recover", "/database/recoveries", AccessRole::Admin)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let Self { confirm, host_missing, anyway, reason } = self;
        let is_applied = confirm.is_some();
        let reason = reason.map_or_else(|| "recovered from the hosts' journals".to_owned(), |words| words.0);
        let request = RecoveryRequest { confirm, host_missing, anyway, by: context.by(), reason };
        let plan = Box::pin(recover(&context.pool, context.bundles().await, &request)).await?;
        let outcome = match (is_applied, plan.evidence.ends_hold) {
            (false, _) => "DryRun",
            (true, true) => "Recovered",
            (true, false) => "StillHeld",
        };
        Ok(Done::new(outcome, plan.summary(is_applied), plan))
    }
}
