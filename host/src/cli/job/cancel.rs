//! `waybill job cancel`: requests a cancellation, and reports whether it took effect.

use uuid::Uuid;
use waybill_api::requests::job_changes::CancelJob;

use super::cancel_many::CancelMany;
use crate::cli::arguments::{By, Tenant, TimeZone, UsageError, job_name, own};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Cancel {
    /// The jobs, each by its delivery key or its id; at most 500.
    #[arg(value_name = "JOB", required_unless_present = "search", conflicts_with = "search", value_parser = job_name)]
    jobs: Vec<String>,
    /// The reason, for the audit log. It is needed for several jobs.
    #[arg(long, value_parser = own)]
    reason: Option<String>,
    /// The id of an earlier request for one job whose result is unknown, to repeat it. Generated if absent.
    #[arg(long, value_name = "UUID", conflicts_with_all = ["search", "dry_run"])]
    request_id: Option<Uuid>,
    /// Show the open jobs that match, as in `job list --search`, and ask before canceling them.
    #[arg(long)]
    search: Option<String>,
    #[command(flatten)]
    time_zone: TimeZone,
    /// Cancel what the search finds without asking.
    #[arg(long, requires = "search")]
    yes: bool,
    /// Only list the jobs.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl Cancel {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { jobs, reason, request_id, search, time_zone, yes, dry_run, tenant, by } = self;
        if let ([job], false) = (jobs.as_slice(), dry_run) {
            let request = CancelJob { job: job.clone(), reason, request_id };
            return output.done(&backend.ask(&tenant, Some(&by), request).await?, "");
        }
        let reason = reason.filter(|reason| !reason.trim().is_empty()).or(dry_run.then(|| "a dry run".to_owned()));
        let Some(reason) = reason.filter(|_| request_id.is_none()) else {
            return Err(UsageError(
                "canceling several jobs requires --reason and does not support --request-id".to_owned(),
            )
            .into());
        };
        CancelMany { jobs, search, time_zone, yes, dry_run, reason, tenant, by }.run(backend, output).await
    }
}
