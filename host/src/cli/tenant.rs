//! `waybill tenant`: the parties whose data is exported.

use uuid::Uuid;
use waybill_api::requests::installation;

use crate::cli::arguments::Tenant;
use crate::cli::backend::{Backend, Session};
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Subcommand)]
pub(super) enum TenantCommand {
    /// List the tenants' ids and names. A name is set by `tenant_name` in destinations.toml.
    #[command(after_help = "Example:\n  waybill tenant list")]
    List,
}

impl TenantCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let tenants = backend.ask(&Tenant::NONE, None, installation::ListTenants {}).await?;
        output.answer(&tenants, || {
            let lines: Vec<_> = tenants.iter().map(|one| format!("{}  {}", one.tenant, one.names.join(", "))).collect();
            if lines.is_empty() {
                waybill_operations::tenants::TenantError::NoneYet.to_string()
            } else {
                lines.join("\n")
            }
        })?;
        Ok(Ended::Done)
    }
}

/// The tenants to name in a list for people. It is empty if the list is about one tenant, or is for a script.
pub(super) struct TenantNames(Vec<installation::Tenant>);

impl TenantNames {
    pub async fn read(session: &Session, output: Output) -> anyhow::Result<Self> {
        if session.tenant().is_some() { Ok(Self(Vec::new())) } else { Self::read_all(session, output).await }
    }

    /// For a list that spans tenants even if the command or its profile names one.
    pub async fn read_all(session: &Session, output: Output) -> anyhow::Result<Self> {
        if output.is_json() {
            return Ok(Self(Vec::new()));
        }
        let all = session.call(installation::ListTenants {}).await?;
        Ok(Self(if all.len() > 1 { all } else { Vec::new() }))
    }

    /// Makes `acme of alder` of each destination's name.
    pub fn add_to<'a>(&self, destinations: impl Iterator<Item = (Uuid, &'a mut String)>) {
        for (id, name) in destinations {
            if let Some(tenant) = self.0.iter().find(|one| one.tenant == id) {
                *name = format!("{name} of {}", tenant.names.first().unwrap_or(&id.to_string()));
            }
        }
    }
}
