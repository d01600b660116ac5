//! `waybill host`.

use waybill_api::requests::installation;
use waybill_store::hosts::{HostReport, Signer};

use crate::cli::arguments::Tenant;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output, table};

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum HostCommand {
    /// List the hosts seen in the last week, with their roles, the bundles that they refuse, and who has signed the others.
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
        let mut blocks = vec![table(["host", "state", "roles", "serves", "version"], rows).to_string()];
        for host in hosts.iter().filter(|host| host.running) {
            let HostReport { refused_bundles, signers, .. } = &host.report.0;
            if !refused_bundles.is_empty() {
                blocks.push(format!("{} reports:\n  {}", host.id, refused_bundles.join("\n  ")));
            }
            if !signers.is_empty() {
                let table = table(Signer::COLUMNS, signers.iter().map(Signer::cells));
                blocks.push(format!("The signers of the bundles that {} serves:\n{table}", host.id));
            }
        }
        output.answer(&hosts, || blocks.join("\n\n"))?;
        Ok(Ended::Done)
    }
}
