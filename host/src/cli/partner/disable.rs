//! `waybill partner disable`: makes a destination's jobs wait, and records who did that and why.

use waybill_api::requests::destinations;
use waybill_api::requests::fields::Words;

use crate::cli::arguments::{By, Tenant, words};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Disable {
    /// The destination's name or id.
    destination: String,
    #[command(flatten)]
    tenant: Tenant,
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: String,
    #[command(flatten)]
    by: By,
}

impl Disable {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let request = destinations::PauseDestination { destination: self.destination, reason: Words(self.reason) };
        output.done(&backend.ask(&self.tenant, Some(&self.by), request).await?, "")
    }
}
