//! Tenants, hosts, and the health of the whole.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::doctor::{Diagnosis, Examination};
use waybill_rules::access::AccessRole;
use waybill_store::hosts::{self, Host};
use waybill_store::{self as store};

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
        let all = store::list_tenants(&context.pool).await?.into_iter();
        let visible = all.filter(|one| context.caller.grants.allow(AccessRole::Reader, Some(one.id)));
        Ok(visible.map(|one| Tenant { tenant: one.id, names: one.names }).collect())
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
        let checks = Examination::read(&context.pool).await?.diagnoses();
        Ok(Diagnoses { healthy: checks.iter().all(|check| !check.serious || check.findings.is_empty()), checks })
    }
}
