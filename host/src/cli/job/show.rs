//! `waybill job explain` and `receipt`: what is recorded about one job.

use waybill_api::Operation;
use waybill_api::requests::job_reads;
use waybill_operations::attention::states::{Badge, detail_of_job};
use waybill_operations::explain::Story;
use waybill_operations::jobs::JobSummary;

use crate::cli::arguments::OneJob;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Explain {
    #[command(flatten)]
    pub target: OneJob,
    /// Also print the timeline, the evidence, a message that you can send to the partner, and every possible step. With
    /// --json, add the job's terms and stored files as `details`.
    #[arg(long)]
    full: bool,
    /// Print all that is recorded about the job, with its evidence, as JSON.
    #[arg(long, conflicts_with = "full")]
    history: bool,
}

#[derive(serde::Serialize)]
struct FullStory {
    #[serde(flatten)]
    story: Story,
    details: JobSummary,
}

pub(super) async fn explain(backend: &Backend, command: Explain, output: Output) -> anyhow::Result<Ended> {
    let Explain { target, full, history: wants_history } = command;
    if wants_history {
        return history(backend, target).await;
    }
    let session = backend.open(job_reads::ExplainJob::ROUTE.login, &target.tenant, None).await?;
    let story = session.call(job_reads::ExplainJob { job: target.job }).await?;
    if full {
        let details = session.call(job_reads::ShowJob { job: story.job.clone() }).await?.job;
        let whole = FullStory { story, details };
        output.answer(&whole, || whole.story.in_full(&state(&whole.details)))?;
    } else {
        output.answer(&story, || story.in_short())?;
    }
    Ok(Ended::Done)
}

/// The state as lists name it, with the job's own code, which filters and JSON use.
fn state(job: &JobSummary) -> String {
    let detail = detail_of_job(job).map_or_default(|detail| format!(". {detail}"));
    format!("{} (code {}){detail}", Badge::of_job(job).word, job.state)
}

pub(super) async fn receipt(backend: &Backend, target: OneJob, output: Output) -> anyhow::Result<Ended> {
    let receipt = backend.ask(&target.tenant, None, job_reads::ShowReceipt { job: target.job }).await?;
    output.answer(&receipt, || receipt.to_string())?;
    Ok(Ended::Done)
}

async fn history(backend: &Backend, target: OneJob) -> anyhow::Result<Ended> {
    let history = backend.ask(&target.tenant, None, job_reads::DownloadHistory { job: target.job }).await?;
    crate::cli::output::exact_line(&serde_json::to_string_pretty(&history)?)?;
    Ok(Ended::Done)
}
