//! `waybill job approve`, `job release` and `destination serial`.

use waybill_api::requests::fields::Words;
use waybill_api::requests::holds::{ApproveJob, ReleaseTurn, ShowSerial, StateSerial};

use super::arguments::{By, OneJob, Tenant, words};
use super::backend::Backend;
use super::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(super) struct WaitingJob {
    #[command(flatten)]
    target: OneJob,
    /// Why, for the record.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: String,
    #[command(flatten)]
    by: By,
}

impl WaitingJob {
    pub async fn approve(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let request = ApproveJob { job: self.target.job, reason: Words(self.reason) };
        output.done(&backend.ask(&self.target.tenant, Some(&self.by), request).await?, "")
    }

    pub async fn release(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let request = ReleaseTurn { job: self.target.job, reason: Words(self.reason) };
        output.done(&backend.ask(&self.target.tenant, Some(&self.by), request).await?, "")
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct Serial {
    /// The destination's name or id.
    destination: String,
    /// The last number that may have reached the partner. This cannot be lowered afterwards.
    #[arg(long, value_name = "NUMBER", requires = "reason")]
    last: Option<u32>,
    /// How you know.
    #[arg(long, value_name = "WORDS", value_parser = words, requires = "last")]
    reason: Option<String>,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl Serial {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { destination, tenant, by, last, reason } = self;
        let counter = match last.zip(reason) {
            Some((last, reason)) => {
                backend.ask(&tenant, Some(&by), StateSerial { destination, last, reason: Words(reason) }).await?
            }
            None => backend.ask(&tenant, None, ShowSerial { destination }).await?,
        };
        output.done(&counter, "")
    }
}
