//! `waybill schedule`.

use waybill_api::requests::fields::Words;
use waybill_api::requests::schedules::{ListSchedules, ResumeSchedule};
use waybill_store::Timestamp;

use super::arguments::{By, Tenant, timestamp, words};
use super::backend::Backend;
use super::output::{Ended, Output, table};

#[derive(Debug, clap::Subcommand)]
pub(super) enum ScheduleCommand {
    /// List the schedules, with their next runs.
    #[command(after_help = "Example:\n  waybill schedule list --runs 10")]
    List {
        /// How many runs of each.
        #[arg(long, default_value_t = 3)]
        runs: u8,
        #[command(flatten)]
        tenant: Tenant,
    },
    /// After a restore, state a schedule's last run. Later ones are made up for.
    #[command(
        after_help = "Example:\n  waybill schedule resume acme daily --last 2026-12-01T06:00:00+01:00 --reason 'their import log' --as ada@example.com\n\n\
        Exit code 0: resumed; 3: no such schedule; 4: it does not wait, or a later run is on record."
    )]
    Resume {
        /// The destination's name or id.
        destination: String,
        /// The schedule's name.
        schedule: String,
        /// The last run whose file may have reached the partner.
        #[arg(long, value_name = "TIME", value_parser = timestamp)]
        last: Timestamp,
        /// How you know.
        #[arg(long, value_name = "WORDS", value_parser = words)]
        reason: String,
        #[command(flatten)]
        tenant: Tenant,
        #[command(flatten)]
        by: By,
    },
}

impl ScheduleCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let all = match self {
            Self::List { runs, tenant } => backend.ask(&tenant, None, ListSchedules { runs: Some(runs) }).await?,
            Self::Resume { destination, schedule, last, reason, tenant, by } => {
                return output.done(
                    &backend
                        .ask(&tenant, Some(&by), ResumeSchedule { destination, schedule, last, reason: Words(reason) })
                        .await?,
                    "",
                );
            }
        };
        output.answer(&all, || {
            if all.is_empty() {
                return "no schedules; add a [[destination.schedule]] to a destinations.toml that a host serves"
                    .to_owned();
            }
            let rows = all.iter().cloned().map(|one| {
                [
                    format!("{} {}", one.destination_name, one.name),
                    format!("{}\n{}", one.cron, one.time_zone),
                    one.last_run.unwrap_or("none".to_owned()),
                    one.next_runs.join("\n"),
                ]
            });
            let problems = all
                .iter()
                .filter_map(|one| Some(format!("\n{} {}: {}", one.destination_name, one.name, one.problem.as_ref()?)));
            table(["schedule", "when", "last run", "next runs"], rows).to_string() + &problems.collect::<String>()
        })?;
        Ok(Ended::Done)
    }
}
