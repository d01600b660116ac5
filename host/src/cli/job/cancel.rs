//! `waybill job cancel`: requests a cancellation, and says truthfully what came of it.

use serde_json::json;
use uuid::Uuid;
use waybill_operations::jobs;
use waybill_store::Pool;

use crate::cli::Ended;
use crate::cli::arguments::{By, OneJob, own};
use crate::cli::output::Output;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Cancel {
    #[command(flatten)]
    pub target: OneJob,
    #[command(flatten)]
    by: By,
    /// The reason, for the record.
    #[arg(long, value_parser = own)]
    reason: Option<String>,
    /// The id of an earlier request whose result is unknown, to repeat it. Generated if absent.
    #[arg(long, value_name = "UUID")]
    request_id: Option<Uuid>,
}

impl Cancel {
    pub async fn run(self, pool: &Pool, output: Output) -> anyhow::Result<Ended> {
        let (job, id) = (self.target.resolve(pool).await?, self.request_id.unwrap_or_else(Uuid::new_v4));
        let answer = jobs::cancel(pool, job, jobs::CancelRequest { id, by: self.by.name, reason: self.reason }).await?;
        output.outcome(answer.outcome.as_str(), &answer.sentence, json!({ "job": job.id, "request_id": id }))?;
        Ok(Ended::Done)
    }
}
