//! `waybill schedule`, which `partner show`, `partner resume`, `job retry` and `job give-up` have superseded.

use std::collections::BTreeSet;

use waybill_api::Operation as _;
use waybill_api::requests::fields::Words;
use waybill_api::requests::periods::{ApproveQuery, SendPeriod, SkipPeriod};
use waybill_api::requests::schedules::{ListSchedules, ResumeSchedule, ScheduleSummary};
use waybill_store::Timestamp;

use super::arguments::{By, Tenant, timestamp, words};
use super::backend::Backend;
use super::output::{Ended, Output, table};
use super::tenant::TenantNames;

#[derive(Debug, clap::Subcommand)]
pub(super) enum ScheduleCommand {
    /// List the schedules, with their next runs and open periods.
    #[command(after_help = "Example:\n  waybill schedule list --runs 10")]
    List {
        /// How many upcoming runs of each schedule to list.
        #[arg(long, default_value_t = 3)]
        runs: u8,
        #[command(flatten)]
        tenant: Tenant,
    },
    /// After a restore, state a schedule's last run. Waybill then catches up on later runs.
    #[command(
        after_help = "Example:\n  waybill schedule resume acme daily --last 2026-12-01T06:00:00+01:00 --reason 'their import log' --as ada@example.com\n\n\
        Exit code 0: resumed; 3: no such schedule; 4: it does not wait, a later run is on record, or the time is unclear."
    )]
    Resume {
        /// The destination's name or id.
        destination: String,
        /// The schedule's name.
        schedule: String,
        /// The last run whose file may have reached the partner.
        #[arg(long, value_name = "TIME", value_parser = timestamp)]
        last: Timestamp,
        /// Use the given time as the exact end of the partner's last period, even if no run is scheduled then. By
        /// default, the previous scheduled run is used.
        #[arg(long)]
        exactly: bool,
        /// How you verified this, for the audit log.
        #[arg(long, value_name = "WORDS", value_parser = words)]
        reason: String,
        #[command(flatten)]
        tenant: Tenant,
        #[command(flatten)]
        by: By,
    },
    /// Create the missing job for a scheduled run, for example because its delivery key was taken.
    #[command(
        after_help = "Example:\n  waybill schedule send-period acme daily --key PAY-20261201-2 --reason 'the time was moved' --as ada@example.com\n\n\
        Exit code 0: created; 3: no such schedule; 4: no such period is open, or the key cannot be used."
    )]
    SendPeriod {
        #[command(flatten)]
        decision: PeriodDecision,
        /// Only the open period that starts at this time; by default all.
        #[arg(long, value_name = "TIME", value_parser = timestamp)]
        start: Option<Timestamp>,
        /// The job's delivery key; by default the one that a schedule without `key` would give it.
        #[arg(long)]
        key: Option<String>,
        #[command(flatten)]
        waiting: super::job::Waiting,
    },
    /// Give up a period that has no job. Also works for a removed schedule.
    #[command(
        after_help = "Example:\n  waybill schedule skip-period acme daily --reason 'sent by hand' --as ada@example.com\n\n\
        Exit code 0: closed; 3: no such schedule; 4: no such period is open."
    )]
    SkipPeriod {
        #[command(flatten)]
        decision: PeriodDecision,
        /// Only the open period that starts at this time; by default all.
        #[arg(long, value_name = "TIME", value_parser = timestamp)]
        start: Option<Timestamp>,
    },
    /// Let a schedule's queued jobs use the query that was changed after their creation.
    #[command(
        after_help = "Example:\n  waybill schedule approve-query acme daily --reason 'a column was misspelt' --as ada@example.com\n\n\
        Exit code 0: approved; 3: no such schedule; 4: no job waits for that, or the schedule was removed."
    )]
    ApproveQuery(PeriodDecision),
}

/// The schedule that a person decides about, and why.
#[derive(Debug, clap::Args)]
pub(super) struct PeriodDecision {
    /// The destination's name or id.
    destination: String,
    /// The schedule's name.
    schedule: String,
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: String,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl ScheduleCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        match self {
            Self::List { runs, tenant } => {
                let session = backend.open(ListSchedules::ROUTE.login, &tenant, None).await?;
                let mut all = session.call(ListSchedules { runs: Some(runs) }).await?;
                TenantNames::read(&session, output)
                    .await?
                    .add_to(all.iter_mut().map(|one| (one.tenant, &mut one.destination_name)));
                output.answer(&all, || in_words(&all))?;
                Ok(Ended::Done)
            }
            Self::Resume { destination, schedule, last, exactly, reason, tenant, by } => {
                let request = ResumeSchedule { destination, schedule, last, exactly, reason: Words(reason) };
                output.done(&backend.ask(&tenant, Some(&by), request).await?, "")
            }
            Self::SendPeriod {
                decision: PeriodDecision { destination, schedule, reason, tenant, by },
                start,
                key,
                waiting,
            } => {
                let request = SendPeriod { destination, schedule, start, delivery_key: key, reason: Words(reason) };
                let session = backend.open(SendPeriod::ROUTE.login, &tenant, Some(&by)).await?;
                let done = session.call(request).await?;
                let text = format!("{}: {}", done.outcome, done.sentence);
                waiting.after(&session, output, &done, text, &done.about.jobs).await
            }
            Self::SkipPeriod { decision: PeriodDecision { destination, schedule, reason, tenant, by }, start } => {
                let request = SkipPeriod { destination, schedule, start, reason: Words(reason) };
                output.done(&backend.ask(&tenant, Some(&by), request).await?, "")
            }
            Self::ApproveQuery(PeriodDecision { destination, schedule, reason, tenant, by }) => {
                let request = ApproveQuery { destination, schedule, reason: Words(reason) };
                output.done(&backend.ask(&tenant, Some(&by), request).await?, "")
            }
        }
    }
}

fn in_words(all: &[ScheduleSummary]) -> String {
    if all.is_empty() {
        return "no schedules; add a [[destination.schedule]] to a destinations.toml that a host serves".to_owned();
    }
    let rows = all.iter().map(|one| {
        [
            format!("{} {}", one.destination_name, one.name),
            format!("{}\n{}\n{}", one.cron, one.time_zone, one.days_off_in_words().trim()).trim_end().to_owned(),
            one.last_run.clone().unwrap_or("none".to_owned()),
            if one.removed { "removed".to_owned() } else { one.next_runs.join("\n") },
        ]
    });
    let table = table(["schedule", "when", "last run", "next runs"], rows).to_string();
    [table].into_iter().chain(remarks(all)).collect::<Vec<_>>().join("\n")
}

/// A line for each problem, open period and warning.
pub(super) fn remarks(all: &[ScheduleSummary]) -> Vec<String> {
    let mut lines = Vec::new();
    for one in all {
        let (destination, name) = (&one.destination_name, &one.name);
        lines.extend(one.problem.iter().map(|problem| format!("{destination} {name}: {problem}")));
        lines.extend(one.open_periods.iter().map(|open| {
            format!(
                "{destination} {name}: the period from {} to {} has no job, because {}",
                open.start, open.end, open.why
            )
        }));
    }
    let warnings: BTreeSet<_> = all
        .iter()
        .flat_map(|one| one.warnings.iter().map(|warning| format!("{}: {warning}", one.destination_name)))
        .collect();
    lines.extend(warnings);
    lines
}
