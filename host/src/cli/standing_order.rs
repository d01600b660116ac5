//! `waybill destination standing-order`.

use serde_json::json;
use waybill_operations::destinations;
use waybill_operations::words::counted;
use waybill_store::{self as store, Pool};

use super::Ended;
use super::arguments::{Tenant, words};
use super::output::Output;

#[derive(Debug, clap::Args)]
pub(super) struct StandingOrder {
    /// The destination's name or id.
    destination: String,
    #[command(flatten)]
    tenant: Tenant,
    /// How often one delivery is replaced at most, up to 10; 0 withdraws the order.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(0..=10), requires_all = ["reason", "by"])]
    times: Option<i32>,
    /// The reason, for the record.
    #[arg(long, value_name = "WORDS", value_parser = words, requires = "times")]
    reason: Option<String>,
    /// Your name, for the record.
    #[arg(long = "as", env = "WAYBILL_AS", value_name = "NAME", value_parser = words)]
    by: Option<String>,
}

impl StandingOrder {
    pub async fn run(self, pool: &Pool, output: Output) -> anyhow::Result<Ended> {
        let new = self.times.zip(self.reason).zip(self.by).map(|((times, reason), by)| store::StandingOrder {
            times,
            reason,
            by,
        });
        let tenant = self.tenant.resolve(pool).await?;
        match destinations::standing_order(pool, tenant, &self.destination, new.as_ref()).await? {
            None => output.outcome("NoOrder", "its failed jobs wait for a person.", json!({ "order": null }))?,
            Some((id, order)) => {
                let times = counted(u64::from(order.times.unsigned_abs()), "time");
                let sentence = format!(
                    "standing order {id} of {} replaces an unsent delivery up to {times}: {}",
                    order.by, order.reason
                );
                output.outcome("InForce", &sentence, json!({ "id": id, "order": order }))?;
            }
        }
        Ok(Ended::Done)
    }
}
