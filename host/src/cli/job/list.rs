//! `waybill job list`: a tenant's jobs, newest first.

use waybill_api::requests::fields::Limit;
use waybill_api::requests::job_reads;
use waybill_operations::jobs::JobSummary;
use waybill_operations::words::status;
use waybill_rules::job::status::{Role, Status};

use crate::cli::arguments::Tenant;
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output, table};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct List {
    #[command(flatten)]
    tenant: Tenant,
    /// Only jobs in this state, such as `Queued` or `OutcomeUnknown`; can be repeated.
    #[arg(long, value_parser = status)]
    status: Vec<Status>,
    /// Only jobs for this destination: its name or id.
    #[arg(long)]
    destination: Option<String>,
    /// Only jobs with this delivery key: the original and its replacements.
    #[arg(long)]
    key: Option<String>,
    /// As in the console, with times in UTC: `partner:acme since:monday`, a key, or a file's name.
    #[arg(long)]
    search: Option<String>,
    /// Maximum number of jobs to list.
    #[arg(long, default_value_t = 50)]
    limit: u16,
    /// Only jobs that were created under this name.
    #[arg(long, value_name = "WHO")]
    created_by: Option<String>,
    /// Also show files, sizes and creators, in lines of any length.
    #[arg(long)]
    wide: bool,
}

impl List {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Reader, &self.tenant, None).await?;
        let (mut jobs, mut cursor, mut left) = (Vec::new(), None, self.limit.max(1));
        while left > 0 {
            let limit = Limit(left.min(waybill_store::LARGEST_PAGE));
            left -= limit.0;
            let status = self.status.iter().map(ToString::to_string).collect();
            let page = session
                .call(job_reads::ListJobs {
                    search: self.search.clone(),
                    time_zone: None,
                    status,
                    destination: self.destination.clone(),
                    delivery_key: self.key.clone(),
                    created_by: self.created_by.clone(),
                    limit,
                    cursor,
                })
                .await?;
            cursor = page.next;
            jobs.extend(page.items);
            if cursor.is_none() {
                break;
            }
        }
        let more = if cursor.is_some() { "\nThere are more; raise --limit to see them." } else { "" };
        output.answer(&jobs, || {
            if jobs.is_empty() { "no jobs found".to_owned() } else { listed(&jobs, self.wide) + more }
        })?;
        Ok(Ended::Done)
    }
}

pub(super) fn listed(jobs: &[JobSummary], wide: bool) -> String {
    let row = |job: &JobSummary| {
        let answer = job.answer.as_ref().map(|answer| format!(", {}", answer.kind.verb())).unwrap_or_default();
        let order = if job.awaits_standing_order { ", awaits a standing order" } else { "" };
        let state = format!("{}{answer}{order}{}", job.state, if job.alert.is_some() { " (ALERT)" } else { "" });
        let bytes = job.bytes.map(|bytes| bytes.to_string()).unwrap_or_default();
        [
            job.job.to_string(),
            job.delivery_key.clone(),
            state,
            format!("{:.16}", job.created_at.to_string()),
            job.file.clone().unwrap_or_default(),
            bytes,
            job.created_by.clone(),
        ]
    };
    if wide {
        let mut table = table(["job", "key", "state", "created (UTC)", "file", "bytes", "by"], jobs.iter().map(row));
        return table.set_width(u16::MAX).to_string();
    }
    table(
        ["job", "key", "state", "created (UTC)"],
        jobs.iter().map(row).map(|[id, key, state, created, ..]| [id, key, state, created]),
    )
    .to_string()
}
