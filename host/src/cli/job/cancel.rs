//! `waybill job cancel`: requests a cancellation, and says truthfully what came of it.

use uuid::Uuid;
use waybill_api::requests::job_changes;
use waybill_rules::job::status::Role;

use crate::cli::arguments::{By, OneJob, own};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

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
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Api, &self.target.tenant, Some(&self.by)).await?;
        output.done(
            &session
                .call(job_changes::CancelJob { job: self.target.job, reason: self.reason, request_id: self.request_id })
                .await?,
            "",
        )
    }
}
