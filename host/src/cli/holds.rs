//! `waybill job adopt`, `job remove-file` and `partner serial`.

use waybill_api::requests::fields::Words;
use waybill_api::requests::kept_files::RemoveKeptFile;
use waybill_api::requests::replacements::AdoptFile;
use waybill_api::requests::serial::{NumberDecision, ShowSerial, StateSerial};
use waybill_operations::Action;
use waybill_operations::actions::command_line::command;

use super::arguments::{By, OneJob, Tenant, words};
use super::backend::Backend;
use super::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(super) struct WaitingJob {
    #[command(flatten)]
    target: OneJob,
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: String,
    #[command(flatten)]
    by: By,
}

impl WaitingJob {
    pub async fn remove_file(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let request = RemoveKeptFile { job: self.target.job, reason: Words(self.reason) };
        output.done(&backend.ask(&self.target.tenant, Some(&self.by), request).await?, "")
    }

    pub async fn adopt(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let request = AdoptFile { job: self.target.job, reason: Words(self.reason) };
        let adopted = backend.ask(&self.target.tenant, Some(&self.by), request).await?;
        output.done(
            &adopted,
            &format!(
                "\n  {}",
                command(&Action::Replace { job: adopted.about.job, file_removed: false, is_unknown: false })
            ),
        )
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct Serial {
    /// The destination's name or id.
    destination: String,
    /// The last number that may have reached the partner. Repeat the command to correct a mistake.
    #[arg(long, value_name = "NUMBER", requires = "reason")]
    last: Option<u32>,
    /// For a counter that resets each day, month or year: any date in the period to set. The default is today.
    #[arg(long, value_name = "YYYY-MM-DD")]
    date: Option<String>,
    /// Confirm that the counter has wrapped around since the last recorded number.
    #[arg(long, requires = "last")]
    started_again: bool,
    /// An open job that keeps its number, because the partner has no file with it. Can be repeated.
    #[arg(long, value_name = "JOB", requires = "last")]
    keep: Vec<String>,
    /// An open job that gets a new number, because the partner already has a different file with the job's current
    /// number. Can be repeated.
    #[arg(long, value_name = "JOB", requires = "last")]
    renumber: Vec<String>,
    /// How you verified this, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words, requires = "last")]
    reason: Option<String>,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl Serial {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { destination, tenant, by, last, date, started_again, keep, renumber, reason } = self;
        if let Some(job) = keep.iter().find(|job| renumber.contains(job)) {
            anyhow::bail!("the job {job} is named by both --keep and --renumber; nothing was recorded");
        }
        let kept = keep.into_iter().map(|job| (job, NumberDecision::Keep));
        let jobs = kept.chain(renumber.into_iter().map(|job| (job, NumberDecision::Renumber))).collect();
        let counter = match last.zip(reason) {
            Some((last, reason)) => {
                backend
                    .ask(
                        &tenant,
                        Some(&by),
                        StateSerial { destination, last, date, started_again, jobs, reason: Words(reason) },
                    )
                    .await?
            }
            None => backend.ask(&tenant, None, ShowSerial { destination, date }).await?,
        };
        output.done(&counter, "")
    }
}
