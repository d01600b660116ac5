//! `waybill job list`: jobs, newest first.

use waybill_api::requests::fields::Limit;
use waybill_api::requests::{destinations, job_reads};
use waybill_operations::attention::states::{Badge, detail_of_job};
use waybill_operations::jobs::{JobSummary, search};
use waybill_operations::text::words::{bounded, status};
use waybill_rules::job::status::{Role, Status};
use waybill_rules::zone::Zone;
use waybill_store::Timestamp;

use crate::cli::arguments::{Tenant, TimeZone};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output, table};
use crate::cli::tenant::TenantNames;

/// The most characters of a key and of a reason, without `--wide`.
const KEY: usize = 40;
const REASON: usize = 200;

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
    /// As in the console: `partner:acme on:tuesday`, `is:failed since:2h`, `revision:3`, `builder:SHA256`, a key, or a file's name.
    #[arg(long)]
    search: Option<String>,
    #[command(flatten)]
    time_zone: TimeZone,
    /// Maximum number of jobs to list.
    #[arg(long, default_value_t = 50)]
    limit: u16,
    /// Only jobs that were created under this name.
    #[arg(long, value_name = "WHO")]
    created_by: Option<String>,
    /// Also show ids, files, sizes and creators, with one line of any length for each job.
    #[arg(long)]
    wide: bool,
}

impl List {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Reader, &self.tenant, None).await?;
        let (mut jobs, mut cursor, mut left) = (Vec::new(), None, self.limit.max(1));
        let mut understood = None;
        while left > 0 {
            let limit = Limit(left.min(waybill_store::LARGEST_PAGE));
            left -= limit.0;
            let status = self.status.iter().map(ToString::to_string).collect();
            let page = session
                .call(job_reads::ListJobs {
                    search: self.search.clone(),
                    time_zone: self.time_zone.field(),
                    status,
                    destination: self.destination.clone(),
                    delivery_key: self.key.clone(),
                    created_by: self.created_by.clone(),
                    limit,
                    cursor,
                })
                .await?;
            (cursor, understood) = (page.next, page.understood);
            jobs.extend(page.items);
            if cursor.is_none() {
                break;
            }
        }
        if let Some(understood) = &understood {
            output.remark(understood)?;
        }
        TenantNames::read(&session, output)
            .await?
            .add_to(jobs.iter_mut().map(|one| (one.tenant, &mut one.destination_name)));
        let more = if cursor.is_some() { "\nThere are more; raise --limit to see them." } else { "" };
        output.answer(&jobs, || {
            if jobs.is_empty() {
                "no jobs found".to_owned()
            } else {
                listed(&jobs, &self.time_zone.zone, self.wide) + more
            }
        })?;
        if let Some(text) = self.search.as_ref().filter(|_| jobs.is_empty() && !output.is_json())
            && let Some(meant) =
                search::suggestion(text, &session.call(destinations::ListDestinations { retired: true }).await?)
        {
            output.say(&format!("Did you mean this search? {meant}"))?;
        }
        Ok(Ended::Done)
    }
}

/// A table in which nothing wraps. Without `wide`, a job's reason is printed below its row, and so is its id if the key
/// alone does not name it.
pub(super) fn listed(jobs: &[JobSummary], zone: &Zone, wide: bool) -> String {
    let (created, time) =
        (format!("created ({})", zone.name()), |at: Timestamp| zone.at(at.0).strftime("%F %R").to_string());
    if wide {
        let row = |job: &JobSummary| {
            [
                job.job.to_string(),
                job.delivery_key.clone(),
                state(job),
                time(job.created_at),
                job.delivered_at.map_or_default(time),
                job.destination_name.clone(),
                job.file_or_pieces().unwrap_or_default(),
                job.bytes.map_or_default(|bytes| bytes.to_string()),
                job.created_by.clone(),
                detail_of_job(job).into_iter().chain(job.reason.as_deref()).collect::<Vec<_>>().join(" "),
            ]
        };
        let header = ["job", "key", "state", &created, "delivered", "destination", "file", "bytes", "by", "reason"];
        return table(header, jobs.iter().map(row)).set_width(u16::MAX).trim_fmt();
    }
    let row = |job: &JobSummary| {
        let is_same_day = |at: Timestamp| zone.at(at.0).date() == zone.at(job.created_at.0).date();
        let delivered = job
            .delivered_at
            .map(|at| if is_same_day(at) { zone.at(at.0).strftime("%R").to_string() } else { time(at) });
        [
            bounded(&job.delivery_key, KEY),
            bounded(&job.destination_name, KEY),
            state(job),
            time(job.created_at),
            job.pieces.as_ref().map(|pieces| pieces.in_short()).or(delivered).unwrap_or_default(),
        ]
    };
    let table = table(["key", "destination", "state", &created, "delivered"], jobs.iter().map(row))
        .set_width(u16::MAX)
        .trim_fmt();
    let below = jobs.iter().map(|job| {
        let shares_key = job.replaces.is_some() || jobs.iter().any(|other| other.replaces == Some(job.job));
        let role = if job.replaces.is_some() { "replacement" } else { "job" };
        let id = (shares_key || job.delivery_key.chars().count() > KEY).then(|| format!("{role} {}", job.job));
        id.into_iter()
            .chain(detail_of_job(job).map(str::to_owned))
            .chain(job.reason.as_ref().map(|reason| bounded(reason, REASON)))
            .collect()
    });
    let mut lines = Vec::new();
    for (row, notes) in table.lines().zip(std::iter::once(Vec::new()).chain(below)) {
        lines.push(row.to_owned());
        lines.extend(notes.iter().map(|note| format!("    {note}")));
    }
    lines.join("\n")
}

fn state(job: &JobSummary) -> String {
    let answer = job.result().or(job.answer.as_ref().map(|answer| answer.kind.verb()));
    let answer = answer.map_or_default(|words| format!(", {words}"));
    let order = if job.awaits_standing_order { ", awaits an automatic retry" } else { "" };
    format!("{}{answer}{order}{}", Badge::of_job(job).word, if job.alert.is_some() { " (ALERT)" } else { "" })
}
