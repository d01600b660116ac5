//! Requests about the whole installation: its tenants, its hosts, and the doctor's checks.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::doctor::snooze::{Snoozing, snooze};
use waybill_operations::doctor::{Diagnosis, Examination};
use waybill_operations::text::words::counted;
use waybill_rules::access::AccessRole;
use waybill_store::hosts::{self, Host};
use waybill_store::{self as store};

use super::fields::{Done, Words};
use crate::operation::{Context, Operation, Result};
use crate::route::{Route, Scope};

/// List the tenants that you can see.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListTenants {}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Tenant {
    pub tenant: Uuid,
    pub names: Vec<String>,
}

impl Operation for ListTenants {
    type Answer = Vec<Tenant>;
    const ROUTE: Route = Route { scope: Scope::Granted, ..Route::get("installation.tenants", "/tenants") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let granted = context.caller.grants.tenants(AccessRole::Reader);
        let visible = store::tenants_among(&context.pool, granted.as_deref()).await?;
        Ok(visible.into_iter().map(|one| Tenant { tenant: one.id, names: one.names }).collect())
    }
}

/// List the hosts of the last week.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListHosts {}

impl Operation for ListHosts {
    type Answer = Vec<Host>;
    const ROUTE: Route = Route { scope: Scope::Installation, ..Route::get("installation.hosts", "/hosts") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        Ok(hosts::list(&context.pool).await?)
    }
}

/// Check the installation, and say what to do about each finding.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Diagnose {}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Diagnoses {
    /// No serious check has found anything.
    pub healthy: bool,
    pub checks: Vec<Diagnosis>,
}

impl Operation for Diagnose {
    type Answer = Diagnoses;
    const ROUTE: Route = Route { scope: Scope::Installation, ..Route::get("installation.doctor", "/doctor") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let checks = Examination::read(&context.pool).await?.report();
        Ok(Diagnoses { healthy: checks.iter().all(|check| !check.serious || check.findings.is_empty()), checks })
    }
}

/// Snooze the current findings of a doctor check, so that they raise no alerts or notifications.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SnoozeFindings {
    /// The check's name, such as `database_settings`.
    pub check: String,
    /// Only the findings that contain this text.
    pub matching: Option<String>,
    /// How long to snooze. Most checks allow at most a year, and the others accept their findings permanently if this is
    /// absent. 0 cancels a snooze.
    pub expires_in_seconds: Option<u32>,
    pub reason: Words,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AcknowledgedFindings {
    pub findings: Vec<String>,
}

impl Operation for SnoozeFindings {
    type Answer = Done<AcknowledgedFindings>;
    const ROUTE: Route = Route {
        scope: Scope::Installation,
        ..Route::post("installation.acknowledge", "/doctor/acknowledgments", AccessRole::Operator)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let request = Snoozing {
            check: &self.check,
            matching: self.matching.as_deref(),
            time: self.expires_in_seconds.map(|seconds| Duration::from_secs(seconds.into())),
            person: &context.caller.name,
            reason: &self.reason.0,
        };
        let diagnoses = Examination::read(&context.pool).await?.diagnoses();
        let findings = snooze(&context.pool, &diagnoses, &request).await?;
        let which = counted(findings.len() as u64, "finding");
        let later = "New findings of this check are still reported.";
        let (outcome, sentence) = match request.time {
            Some(Duration::ZERO) => ("Withdrawn", format!("The snooze of {which} is canceled.")),
            Some(time) => {
                let until = store::Timestamp(store::clock(&context.pool).await? + time);
                ("Acknowledged", format!("You snoozed {which} until {until}. {later}"))
            }
            None => ("Acknowledged", format!("You accepted {which} permanently. {later}")),
        };
        Ok(Done::new(outcome, sentence, AcknowledgedFindings { findings }))
    }
}
