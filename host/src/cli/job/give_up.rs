//! `waybill job give-up`: a named person ends a delivery, and says what becomes of its rows.

use waybill_api::requests::fields::Words;
use waybill_api::requests::holds::GiveUpJob;
use waybill_store::rows::decisions::RowsDecision;

use crate::cli::arguments::{By, OneJob, own};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct GiveUp {
    #[command(flatten)]
    target: OneJob,
    /// What becomes of its rows. It is needed where each row is sent once, or when it changes.
    #[arg(long, value_enum, ignore_case = true)]
    rows: Option<Rows>,
    /// Why, for the record.
    #[arg(long, value_name = "WORDS", value_parser = own, required_unless_present = "dry_run")]
    reason: Option<String>,
    /// Only say what would happen.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    by: By,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Rows {
    /// They go into the next file.
    Owed,
    /// They go into no file.
    WrittenOff,
    /// Each waits until its values change.
    Held,
}

impl GiveUp {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { target, rows, reason, dry_run, by } = self;
        let rows = rows.map(|rows| match rows {
            Rows::Owed => RowsDecision::Owed,
            Rows::WrittenOff => RowsDecision::WrittenOff,
            Rows::Held => RowsDecision::Held,
        });
        let request = GiveUpJob {
            job: target.job,
            rows,
            reason: Words(reason.unwrap_or_else(|| "a dry run".to_owned())),
            dry_run,
        };
        output.done(&backend.ask(&target.tenant, (!dry_run).then_some(&by), request).await?, "")
    }
}
