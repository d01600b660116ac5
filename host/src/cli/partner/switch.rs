//! `waybill partner enable` and `disable`, recorded with who and why.

use serde_json::json;
use waybill_operations::destinations::{self, SwitchRequest};
use waybill_store::Pool;

use crate::cli::Ended;
use crate::cli::arguments::{By, Tenant, words};
use crate::cli::destination::jobs_tried;
use crate::cli::output::Output;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Switch {
    /// The destination's name or id.
    destination: String,
    #[command(flatten)]
    tenant: Tenant,
    /// The reason, for the record.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: String,
    #[command(flatten)]
    by: By,
}

impl Switch {
    pub async fn enable(self, pool: &Pool, output: Output) -> anyhow::Result<Ended> {
        let answer = destinations::enable(pool, self.tenant.resolve(pool).await?, &self.request()).await?;
        let sentence = if answer.was_enabled {
            "it was already enabled; the reason is recorded".to_owned()
        } else {
            format!("its jobs can start again. {}", jobs_tried(answer.woken))
        };
        output.outcome("Enabled", &sentence, json!({ "destination": answer.destination }))?;
        Ok(Ended::Done)
    }

    pub async fn disable(self, pool: &Pool, output: Output) -> anyhow::Result<Ended> {
        let answer = destinations::disable(pool, self.tenant.resolve(pool).await?, &self.request()).await?;
        let sentence = if answer.was_enabled {
            "its jobs wait in the queue; deliveries in progress finish"
        } else {
            "it was already disabled; the reason is recorded"
        };
        output.outcome("Disabled", sentence, json!({ "destination": answer.destination }))?;
        Ok(Ended::Done)
    }

    fn request(self) -> SwitchRequest {
        SwitchRequest { destination: self.destination, by: self.by.name, reason: self.reason }
    }
}
