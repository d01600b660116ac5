//! `waybill destination standing-order`: the automatic retry of a destination's failed jobs.

use waybill_api::requests::fields::Words;
use waybill_api::requests::replacements;
use waybill_rules::job::status::Role;

use crate::cli::arguments::{By, Tenant, words};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(super) struct StandingOrder {
    /// The destination's name or id.
    destination: String,
    #[command(flatten)]
    tenant: Tenant,
    /// The maximum number of automatic retries per delivery, up to 10. Use 0 to turn them off.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(0..=10), requires = "reason")]
    times: Option<u8>,
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words, requires = "times")]
    reason: Option<String>,
    #[command(flatten)]
    by: By,
}

impl StandingOrder {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let (destination, order) = (self.destination, self.times.zip(self.reason));
        let session = backend.open(Role::Api, &self.tenant, order.as_ref().map(|_| &self.by)).await?;
        let in_force = match order {
            Some((times, reason)) => {
                session.call(replacements::GiveStandingOrder { destination, times, reason: Words(reason) }).await?
            }
            None => session.call(replacements::ShowStandingOrder { destination }).await?,
        };
        output.done(&in_force, "")
    }
}
