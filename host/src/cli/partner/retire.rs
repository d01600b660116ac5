//! `waybill partner retire`: ends the deliveries to a destination, and says what is still owed.

use waybill_api::requests::destinations::RetireDestination;
use waybill_api::requests::fields::Words;

use crate::cli::arguments::{By, Tenant, words};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Retire {
    /// The destination's name or id.
    destination: String,
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words, required_unless_present = "dry_run")]
    reason: Option<String>,
    /// Only show what is still owed.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl Retire {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let request =
            RetireDestination { destination: self.destination, reason: self.reason.map(Words), dry_run: self.dry_run };
        output.done(&backend.ask(&self.tenant, Some(&self.by), request).await?, "")
    }
}
