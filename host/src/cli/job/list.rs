//! `waybill job list`: a tenant's jobs, newest first.

use comfy_table::Table;
use comfy_table::presets::UTF8_HORIZONTAL_ONLY;
use waybill_operations::jobs;
use waybill_rules::job::status::Status;
use waybill_store::Pool;

use crate::cli::Ended;
use crate::cli::arguments::{Tenant, status};
use crate::cli::output::Output;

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
    /// Maximum number of jobs to list.
    #[arg(long, default_value_t = 50)]
    limit: u16,
}

impl List {
    pub async fn run(self, pool: &Pool, output: Output) -> anyhow::Result<Ended> {
        let query = jobs::JobQuery {
            statuses: self.status,
            destination: self.destination,
            delivery_key: self.key,
            limit: self.limit,
        };
        let jobs::JobList { jobs: rows, has_more } = jobs::list(pool, self.tenant.resolve(pool).await?, query).await?;
        output.answer(&rows, || {
            if rows.is_empty() {
                return "no jobs found".to_owned();
            }
            let mut table = Table::new();
            table.load_style(UTF8_HORIZONTAL_ONLY).set_header([
                "job",
                "key",
                "state",
                "partner's answer",
                "file",
                "bytes",
                "created",
                "by",
            ]);
            for row in &rows {
                table.add_row([
                    row.job.to_string(),
                    row.delivery_key.clone(),
                    format!("{}{}", row.state, if row.alert.is_some() { " (ALERT)" } else { "" }),
                    row.answer.as_ref().map(|answer| answer.kind.verb().to_owned()).unwrap_or_default(),
                    row.file.clone().unwrap_or_default(),
                    row.bytes.map(|bytes| bytes.to_string()).unwrap_or_default(),
                    row.created_at.clone(),
                    row.created_by.clone(),
                ]);
            }
            let more = if has_more { "\nThere are more; raise --limit to see them." } else { "" };
            format!("{table}{more}")
        })?;
        Ok(Ended::Done)
    }
}
