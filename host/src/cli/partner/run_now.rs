//! `waybill partner run`: sends a destination's file now, ahead of its schedule.

use waybill_api::Operation as _;
use waybill_api::requests::job_reads::ShowJob;
use waybill_api::requests::periods::RunNow;
use waybill_store::attention::problems::FileState;

use crate::cli::arguments::{By, Tenant, pair};
use crate::cli::backend::Backend;
use crate::cli::job::Waiting;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct RunAhead {
    /// The destination's name or id.
    destination: String,
    /// The schedule to run. Not needed if there is only one.
    #[arg(long, value_name = "NAME")]
    schedule: Option<String>,
    /// A parameter of the query, for a destination without a schedule. Repeat for several.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    scope: Vec<(String, String)>,
    /// The delivery key. Generated if absent.
    #[arg(long)]
    key: Option<String>,
    /// Only show what would be in the file.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl RunAhead {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let request = RunNow {
            destination: self.destination,
            schedule: self.schedule,
            scope: self.scope.into_iter().collect(),
            delivery_key: self.key,
            period_start: None,
            dry_run: self.dry_run,
        };
        let session = backend.open(RunNow::ROUTE.login, &self.tenant, (!self.dry_run).then_some(&self.by)).await?;
        let run = session.call(request).await?;
        let text = format!("{}: {}", run.outcome, run.sentence);
        let ended = self.waiting.after(&session, output, &run, text, run.about.job.as_slice()).await?;
        let Some(job) = run.about.job.filter(|_| ended == Ended::Refused) else { return Ok(ended) };
        // The command sends what is due, so it has succeeded if nothing was.
        let state = session.call(ShowJob { job: job.to_string() }).await?.job.file_state;
        Ok(if state == Some(FileState::NothingToSend) { Ended::Done } else { ended })
    }
}
