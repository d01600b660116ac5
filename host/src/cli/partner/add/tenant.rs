//! Chooses the tenant whose data a new partner gets: one that the existing bundles use, or a new one.

use std::collections::BTreeMap;
use std::path::Path;

use uuid::Uuid;
use waybill_operations::tenants::{self, Tenant, TenantError};

use crate::cli::arguments::UsageError;

/// The name of a first tenant that nobody named.
const FIRST: &str = "main";

pub(super) struct ChosenTenant {
    pub id: Uuid,
    pub name: Option<String>,
    /// True if there is no other tenant, so that commands need not name this one.
    pub is_only: bool,
    pub is_new: bool,
}

impl ChosenTenant {
    /// True while the installation has only the tenant that nobody named.
    pub fn is_implicit(&self) -> bool {
        self.is_only && self.name.as_deref() == Some(FIRST)
    }

    /// The tenant's line in the summary of a new destination, unless the user has no need to know about tenants.
    pub fn summary(&self, is_in_query: bool) -> Option<String> {
        let new = if self.is_new { "new; " } else { "" };
        (is_in_query || !self.is_implicit())
            .then(|| format!("  tenant    {} ({new}:tenant in queries is {})", self.typed(), self.id))
    }

    /// What follows `--tenant`: the name, if a shell takes it as it is.
    pub fn typed(&self) -> String {
        let plain = |name: &String| name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
        self.name.clone().filter(plain).unwrap_or_else(|| self.id.to_string())
    }
}

pub(super) fn choose(partners: &Path, typed: Option<&str>) -> anyhow::Result<ChosenTenant> {
    let mut names: BTreeMap<Uuid, Vec<String>> = BTreeMap::new();
    for (id, name) in waybill_plugin::declared_tenants(partners)? {
        names.entry(id).or_default().extend(name);
    }
    let known: Vec<Tenant> = names.into_iter().map(|(id, names)| Tenant { id, names }).collect();
    let (id, name) = match typed.and_then(|typed| typed.parse().ok()).map_or_else(|| tenants::choose(&known, typed), Ok)
    {
        Ok(id) => (id, known.iter().find(|tenant| tenant.id == id).and_then(|tenant| tenant.names.first().cloned())),
        Err(TenantError::NoneYet | TenantError::Unknown { .. }) => {
            (Uuid::new_v4(), Some(typed.unwrap_or(FIRST).to_owned()))
        }
        Err(error @ TenantError::Ambiguous { .. }) => {
            return Err(UsageError(format!("{error}. Name one with --tenant")).into());
        }
    };
    Ok(ChosenTenant {
        id,
        name,
        is_new: known.iter().all(|tenant| tenant.id != id),
        is_only: known.iter().all(|tenant| tenant.id == id),
    })
}
