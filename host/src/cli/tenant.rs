//! `waybill tenant`: the parties whose data is exported.

use waybill_api::requests::installation;

use crate::cli::arguments::Tenant;
use crate::cli::backend::Backend;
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
