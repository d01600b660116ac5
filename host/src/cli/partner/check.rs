//! `waybill partner check`: compares a destination's server with its contract, and has the databases check its queries.

use waybill_api::requests::partners;

use crate::cli::arguments::{By, Tenant};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Check {
    /// The destination's id, or its name if that is unique.
    destination: String,
    #[command(flatten)]
    by: By,
}

impl Check {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let check =
            backend.ask(&Tenant::NONE, Some(&self.by), partners::CheckServer { destination: self.destination }).await?;
        output.answer(&check, || check.text.clone())?;
        Ok(match (check.outcome.as_str(), check.retry) {
            ("Agrees", _) => Ended::Done,
            (_, true) => Ended::TryAgain,
            (_, false) => Ended::Refused,
        })
    }
}
