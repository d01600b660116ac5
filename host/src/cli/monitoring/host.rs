//! `waybill host`.

use waybill_api::requests::installation;

use crate::cli::arguments::Tenant;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output, table};

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum HostCommand {
    /// List the hosts seen in the last week, with their roles and last heartbeat.
    #[command(after_help = "Example:\n  waybill host list")]
    List,
}

impl HostCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let hosts = backend.ask(&Tenant::NONE, None, installation::ListHosts {}).await?;
        let rows = hosts.iter().map(|host| {
            let state = match (host.running, host.stopped_at) {
                (true, _) => "running".to_owned(),
                (false, Some(at)) => format!("stopped {at}"),
                (false, None) => format!("silent since {}", host.seen_at),
            };
            [host.id.clone(), state, host.roles.join(", "), host.serves.len().to_string(), host.version.clone()]
        });
        output.answer(&hosts, || table(["host", "state", "roles", "serves", "version"], rows).to_string())?;
        Ok(Ended::Done)
    }
}
