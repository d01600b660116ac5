//! `waybill destination`: the status of a tenant's destinations, and resuming one after a fix.

use comfy_table::Table;
use comfy_table::presets::UTF8_HORIZONTAL_ONLY;
use serde_json::json;
use waybill_operations::destinations::{self, DestinationSummary, Resumption};
use waybill_operations::words;
use waybill_rules::job::status::Role;
use waybill_service::app;
use waybill_service::config::Config;
use waybill_store::{self as store};

use super::Ended;
use super::arguments::{By, Tenant};
use super::output::Output;

/// Most characters of a reason in the table, so that its lines fit on a wide terminal.
const WHY: usize = 90;
/// Most characters of a reason below the table; `--json` has all of it.
const BELOW: usize = 2_000;

#[derive(Debug, clap::Subcommand)]
pub(super) enum DestinationCommand {
    /// List a tenant's destinations, their status, and what needs your action.
    #[command(after_help = "Example:\n  waybill destination list --tenant 6f1…")]
    List(List),
    /// Resume a destination after you fixed it (key, password, host key). Its jobs are tried again.
    #[command(after_help = "Example:\n  waybill destination resume 0b2… --tenant 6f1… --as ada@example.com\n\n\
Exit code 0: its jobs are tried again; 3: no such destination; 4: something else still blocks it.")]
    Resume(Resume),
    /// Show, give or withdraw the order to replace failed jobs of which nothing can have reached the partner.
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
    tenant: Tenant,
}

#[derive(Debug, clap::Args)]
pub(super) struct Resume {
    /// The destination's name or id.
    destination: String,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl DestinationCommand {
    pub async fn run(self, config: &Config, embedded: bool, output: Output) -> anyhow::Result<Ended> {
        let role = match &self {
            Self::List(_) => Role::Reader,
            Self::Resume(_) | Self::StandingOrder(_) => Role::Api,
        };
        let pool = app::connect(config, embedded, role).await?;
        let ended = match self {
            Self::List(command) => command.run(&pool, output).await,
            Self::StandingOrder(command) => command.run(&pool, output).await,
            Self::Resume(command) => command.run(&pool, output).await,
        };
        pool.close().await;
        ended
    }
}

impl List {
    async fn run(self, pool: &store::Pool, output: Output) -> anyhow::Result<Ended> {
        let rows = destinations::list(pool, self.tenant.resolve(pool).await?).await?;
        output.answer(&rows, || {
            if rows.is_empty() {
                return "no destinations; start a host with the partner's bundle first".to_owned();
            }
            let mut table = Table::new();
            table.load_style(UTF8_HORIZONTAL_ONLY).set_header(["destination", "partner", "name", "status", "reason"]);
            for row in &rows {
                let why = words::bounded(row.why.as_deref().unwrap_or_default(), WHY);
                table.add_row([
                    row.destination.to_string(),
                    row.partner.clone(),
                    row.name.clone(),
                    row.status.to_owned(),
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
    async fn run(self, pool: &store::Pool, output: Output) -> anyhow::Result<Ended> {
        let tenant = self.tenant.resolve(pool).await?;
        let Resumption { destination, before: found, woken } =
            destinations::resume(pool, tenant, &self.destination, &self.by.name).await?;
        let waited = found.attention_why.is_some() || found.was_paused;
        let document = json!({
            "destination": destination, "outcome": if waited { "Resumed" } else { "WasReady" },
            "attention_why": found.attention_why, "was_paused": found.was_paused, "woken": woken,
        });
        let tried = jobs_tried(woken);
        output.answer(&document, || match (found.attention_why, found.was_paused) {
            (Some(why), _) => format!("Resumed. It had needed attention: {why}\n{tried}"),
            (None, true) => format!("Resumed. It had been paused. {tried}"),
            (None, false) if woken.is_none() => tried,
            (None, false) => format!("It was neither paused nor blocked. {tried}"),
        })?;
        Ok(if woken.is_some() { Ended::Done } else { Ended::Refused })
    }
}

/// The line below the table with what did not fit into it.
fn whole_reason(row: &DestinationSummary) -> Option<String> {
    let why = row.why.as_deref().filter(|why| why.chars().nth(WHY).is_some())?;
    Some(format!("{} {}, {}", row.name, row.status, words::bounded(why, BELOW)))
}

/// The line below the table that says how a person resumes it.
fn resumed_by(row: &DestinationSummary) -> Option<String> {
    row.next.as_deref().map(|command| format!("After fixing {}: {command}", row.name))
}

/// What became of the jobs that wait for a destination; none while something still blocks it.
pub(super) fn jobs_tried(woken: Option<i64>) -> String {
    match woken {
        None => "Still blocked; `waybill destination list` shows why.".to_owned(),
        Some(0) => "No jobs are waiting.".to_owned(),
        Some(1) => "1 waiting job is tried now.".to_owned(),
        Some(several) => format!("{several} waiting jobs are tried now."),
    }
}
