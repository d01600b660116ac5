//! `waybill partner balance` and `waybill row owed`: the rows that are still owed to a destination.

use std::time::Duration;

use waybill_api::requests::fields::Words;
use waybill_api::requests::owed_rows::{BalanceRows, DecideBalancedRows, ListOwedRows};
use waybill_operations::text::row_words::{OWED_COLUMNS, owed_cells};

use super::arguments::{By, Tenant, duration, words};
use super::backend::Backend;
use super::output::{Ended, Output, table};
use super::verbs;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("intent").args(["reason", "dry_run"]).multiple(true))]
pub(super) struct Balance {
    /// The destination's name or id.
    destination: String,
    /// How far back to check, such as 400d [default: the destination's `balance` rule, or all the way].
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "decision")]
    back: Option<Duration>,
    /// Add the missed rows that the last balance found to the next file. No regular run would select these rows.
    #[arg(long, group = "decision", requires = "intent")]
    send: bool,
    /// Write off the missed rows that the last balance found, so that they are not sent.
    #[arg(long, group = "decision", requires = "intent")]
    write_off: bool,
    /// The reason, for the audit log.
    #[arg(long, value_name = "WORDS", value_parser = words, requires = "decision")]
    reason: Option<String>,
    /// Only show how many rows --send or --write-off would cover, and their total.
    #[arg(long, requires = "decision")]
    dry_run: bool,
    #[command(flatten)]
    confirm: verbs::Confirm,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl Balance {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { destination, back, send, write_off, reason, dry_run, confirm, tenant, by } = self;
        if send || write_off {
            let request =
                DecideBalancedRows { destination, send, reason: reason.map(Words), dry_run, confirm: confirm.code };
            let done = backend.ask(&tenant, (!dry_run).then_some(&by), request).await?;
            let next = (dry_run && done.about.rows > 0).then(|| verbs::how_to_confirm(&done.about.plan_code));
            return output.done(&done, &next.unwrap_or_default());
        }
        let back_seconds = back.map(|back| u32::try_from(back.as_secs()).unwrap_or(u32::MAX));
        let spinner = output.spinner("Comparing the source's rows with the ledger");
        let balanced =
            backend.ask(&tenant, by.name.is_some().then_some(&by), BalanceRows { destination, back_seconds }).await?;
        spinner.finish_and_clear();
        output.answer(&balanced, || balanced.sentence.clone())?;
        Ok(if balanced.about.needs_person { Ended::Refused } else { Ended::Done })
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct Owed {
    /// The destination's name or id.
    destination: String,
    #[command(flatten)]
    tenant: Tenant,
    #[command(flatten)]
    by: By,
}

impl Owed {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let owed = backend.ask(&self.tenant, Some(&self.by), ListOwedRows { destination: self.destination }).await?;
        output.answer(&owed, || match owed.about.rows.as_slice() {
            [] => owed.sentence.clone(),
            rows => format!("{}\n\n{}", owed.sentence, table(OWED_COLUMNS, rows.iter().map(owed_cells))),
        })?;
        Ok(Ended::Done)
    }
}
