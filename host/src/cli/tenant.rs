//! `waybill tenant`: the parties whose data is exported.

use serde_json::json;
use waybill_operations::tenants;
use waybill_rules::job::status::Role;
use waybill_service::app;
use waybill_service::config::Config;

use super::Ended;
use super::output::Output;

#[derive(Debug, clap::Subcommand)]
pub(super) enum TenantCommand {
    /// List the tenants' ids and names. A name is set by `tenant_name` in destinations.toml.
    #[command(after_help = "Example:\n  waybill tenant list")]
    List,
}

impl TenantCommand {
    pub async fn run(self, config: &Config, embedded: bool, output: Output) -> anyhow::Result<Ended> {
        let pool = app::connect(config, embedded, Role::Reader).await?;
        let tenants = tenants::list(&pool).await?;
        pool.close().await;
        let document: Vec<_> = tenants.iter().map(|one| json!({ "tenant": one.id, "names": one.names })).collect();
        output.answer(&document, || {
            let lines: Vec<_> = tenants.iter().map(|one| format!("{}  {}", one.id, one.names.join(", "))).collect();
            if lines.is_empty() { tenants::TenantError::NoneYet.to_string() } else { lines.join("\n") }
        })?;
        Ok(Ended::Done)
    }
}
