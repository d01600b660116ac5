//! `waybill destination`, which `waybill partner` has superseded, and the list of a tenant's destinations.

use comfy_table::Table;
use comfy_table::presets::UTF8_HORIZONTAL_ONLY;
use waybill_api::requests::destinations;
use waybill_api::requests::fields::Words;
use waybill_operations::destinations::{DestinationSummary, status_word};
use waybill_operations::words::bounded;
use waybill_rules::job::status::Role;

use crate::cli::arguments::{By, Tenant, words};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};
use crate::cli::partner::sample::Sample;
use crate::cli::partner::switch::Switch;
use crate::cli::partner::{details, preview, run_now};
use crate::cli::tenant::TenantNames;

/// Most characters of a reason in the table, so that its lines fit on a wide terminal.
const WHY: usize = 90;
/// Most characters of a reason below the table; `--json` has all of it.
const BELOW: usize = 2_000;

#[derive(Debug, clap::Subcommand)]
pub(super) enum DestinationCommand {
    /// List a tenant's destinations, their status, and what needs your action.
    #[command(after_help = "Example:\n  waybill destination list")]
    List(List),
    /// Show a destination's server, folder, keys, query and schedules, and which files to edit.
    #[command(after_help = "Example:\n  waybill destination show acme")]
    Show(details::Details),
    /// Build a destination's file, and show its name, size and first lines. Nothing is sent.
    ///
    /// No job is created, and no serial number is used. With a schedule, it is the file of the next run.
    #[command(after_help = "Example:\n  waybill destination preview acme --as ada@example.com\n\n\
Exit code 0: built; 3: no such destination; 4: the file cannot be built, or has more than 64 MiB; 5: the query's database \
could not be reached, or it took more than 30 s.")]
    Preview(preview::Preview),
    /// Send a destination's file now.
    ///
    /// With a schedule, the file covers the period since the last run, and the next scheduled run starts where it ends.
    /// Without one, this creates an ordinary job.
    #[command(
        after_help = "Examples:\n  waybill destination run acme --dry-run\n  waybill destination run acme --as ada@example.com\n\n\
Exit code 0: the job is created; 3: no such destination or schedule; 4: refused, with the reason; 5: a scheduled run is due, \
try again."
    )]
    Run(run_now::RunAhead),
    /// Disable a destination: its jobs wait until it is enabled. `waybill partner disable` does the same.
    #[command(
        visible_alias = "disable",
        after_help = "Example:\n  waybill destination disable acme --reason 'they move servers' --as ada@example.com"
    )]
    Pause(Switch),
    /// Enable a disabled destination. `waybill partner enable` does the same.
    #[command(
        after_help = "Example:\n  waybill destination enable acme --reason 'they have moved' --as ada@example.com"
    )]
    Enable(Switch),
    /// Resume a destination that needs attention or is unreachable, after you fixed the cause.
    ///
    /// Its jobs are tried at once. A disabled destination stays disabled until `waybill destination enable`.
    #[command(after_help = "Example:\n  waybill destination resume acme --as ada@example.com\n\n\
Exit code 0: its jobs are tried again; 3: no such destination; 4: it is disabled, or something else still blocks it.")]
    Resume(Resume),
    /// Run a destination's query, and show its first rows. Nothing is sent.
    #[command(after_help = "Example:\n  waybill destination sample acme --scope region=emea --as ada@example.com")]
    Sample(Sample),
    /// Show the next serial number, or set the last used one after a restore.
    #[command(
        after_help = "Examples:\n  waybill destination serial acme\n  waybill destination serial acme --last 4711 --reason 'their import log' --as ada@example.com\n\n\
Exit code 0: shown or recorded; 3: no such destination or job; 4: a file has had a higher number, the number does not fit, \
or an open job needs --keep or --renumber."
    )]
    Serial(super::holds::Serial),
    /// Show or configure automatic retries of failed jobs that cannot have reached the partner.
    #[command(
        after_help = "Examples:\n  waybill destination standing-order acme --times 3 --reason 'their line drops at night' --as ada@example.com\n  \
waybill destination standing-order acme\n\n\
It covers jobs that fail from now on as NotDelivered or AttemptsExhausted. Each replacement is created in your name.\n\
Exit code 0: shown or recorded; 3: no such destination."
    )]
    StandingOrder(super::standing_order::StandingOrder),
}

#[derive(Debug, clap::Args)]
pub(super) struct List {
    #[command(flatten)]
    pub tenant: Tenant,
    /// Also list the retired destinations.
    #[arg(long)]
    pub retired: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Resume {
    /// The destination's name or id.
    destination: String,
    /// What you fixed, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words)]
    reason: Option<String>,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl DestinationCommand {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        match self {
            Self::List(command) => command.run(backend, output).await,
            Self::Show(command) => command.run(backend, output).await,
            Self::Preview(command) => command.run(backend, output).await,
            Self::Run(command) => command.run(backend, output).await,
            Self::StandingOrder(command) => command.run(backend, output).await,
            Self::Pause(command) => command.disable(backend, output).await,
            Self::Enable(command) => command.enable(backend, output).await,
            Self::Resume(command) => command.run(backend, output).await,
            Self::Serial(command) => command.run(backend, output).await,
            Self::Sample(command) => command.run(backend, output).await,
        }
    }
}

impl List {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let session = backend.open(Role::Reader, &self.tenant, None).await?;
        let mut rows = session.call(destinations::ListDestinations { retired: self.retired }).await?;
        TenantNames::read(&session, output).await?.add_to(rows.iter_mut().map(|row| (row.tenant, &mut row.name)));
        output.answer(&rows, || {
            if rows.is_empty() {
                return "no destinations; start a host with the partner's bundle first".to_owned();
            }
            let mut table = Table::new();
            table.load_style(UTF8_HORIZONTAL_ONLY).set_header(["destination", "partner", "name", "status", "reason"]);
            for row in &rows {
                let why = bounded(row.why.as_deref().unwrap_or_default(), WHY);
                table.add_row([
                    row.destination.to_string(),
                    row.partner.clone(),
                    row.name.clone(),
                    status_word(&row.status).to_owned(),
                    why,
                ]);
            }
            let below: Vec<String> =
                rows.iter().flat_map(|row| whole_reason(row).into_iter().chain(resumed_by(row))).collect();
            format!("{table}\n{}", below.join("\n"))
        })?;
        Ok(Ended::Done)
    }
}

impl Resume {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let request = destinations::ResumeDestination {
            destination: self.destination,
            reason: self.reason.map(Words),
            keep_disabled: true,
        };
        let resumed = backend.ask(&self.tenant, Some(&self.by), request).await?;
        output.answer(&resumed, || resumed.sentence.clone())?;
        Ok(if resumed.about.woken.is_some() { Ended::Done } else { Ended::Refused })
    }
}

/// The full reason, for a line below the table, if it did not fit into its cell.
fn whole_reason(row: &DestinationSummary) -> Option<String> {
    let why = row.why.as_deref().filter(|why| why.chars().nth(WHY).is_some())?;
    Some(format!("{} {}, {}", row.name, status_word(&row.status), bounded(why, BELOW)))
}

/// The command that resumes the destination, for a line below the table.
fn resumed_by(row: &DestinationSummary) -> Option<String> {
    row.next.as_deref().map(|command| format!("After fixing {}: {command}", row.name))
}
