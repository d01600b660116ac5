//! `waybill partner resume` and `disable`, recorded with who and why.

use waybill_api::requests::destinations;
use waybill_api::requests::fields::Words;

use crate::cli::arguments::{By, Tenant, words};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Switch {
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

impl Switch {
    pub async fn enable(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let request = destinations::EnableDestination { destination: self.destination, reason: Words(self.reason) };
        output.done(&backend.ask(&self.tenant, Some(&self.by), request).await?, "")
    }

    pub async fn disable(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let request = destinations::PauseDestination { destination: self.destination, reason: Words(self.reason) };
        output.done(&backend.ask(&self.tenant, Some(&self.by), request).await?, "")
    }
}
