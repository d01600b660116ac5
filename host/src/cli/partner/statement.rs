//! `waybill partner statement`: the files, rows, sums and approvers of a month.

use waybill_api::requests::statements::ShowStatement;
use waybill_operations::statement::{self, FIGURES, figures, label, remarks};
use waybill_operations::text::words::bounded;
use waybill_store::statements::Figures;

use crate::cli::arguments::Tenant;
use crate::cli::backend::Backend;
use crate::cli::output::{self, Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Statement {
    /// The name of the partner's destination, which is usually that of the partner.
    #[arg(value_name = "NAME")]
    destination: String,
    #[command(flatten)]
    tenant: Tenant,
    /// Such as 2026-12, or last [default: the current month].
    #[arg(long)]
    month: Option<String>,
    /// The zone in which the month begins and ends, such as Europe/Berlin [default: the destination's].
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Print CSV, with a line for each delivery and currency.
    #[arg(long, conflicts_with = "json")]
    csv: bool,
}

impl Statement {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { destination, tenant, month, time_zone, csv } = self;
        let by_run = !csv && !output.is_json();
        let statement = backend.ask(&tenant, None, ShowStatement { destination, month, time_zone, by_run }).await?;
        if csv {
            for note in &statement.notes {
                output.notice(note);
            }
            output::file(&statement.csv())?;
        } else {
            output.answer(&statement, || in_words(&statement))?;
        }
        Ok(Ended::Done)
    }
}

fn in_words(statement: &statement::Statement) -> String {
    let (zone, [sent, accepted, refused, returned, written_off]) = (statement.zone(), FIGURES);
    let cells = |of: &Figures| figures(of).map(|one| format!("{}\n{}", one.amount, one.counted()).trim().to_owned());
    let totals = statement.totals.iter().map(|total| {
        let [sent, accepted, refused, returned, written_off] = cells(&total.figures);
        [label(total.arrival).to_owned(), total.files.to_string(), sent, accepted, refused, returned, written_off]
    });
    let deliveries = statement.deliveries.iter().map(|one| {
        let [sent, accepted, refused, returned, written_off] = cells(&one.totals.figures);
        let left = format!("{}\n{}", zone.at(one.totals.at.0).strftime("%F %R"), label(one.arrival));
        let run = one.pieces.map(|_| &one.totals.delivery_key);
        let names = one.totals.files.iter().chain(run).chain(&one.totals.references).map(|name| bounded(name, 200));
        let names = names.chain([remarks(one)]).collect::<Vec<_>>().join("\n");
        [
            left,
            names.trim().to_owned(),
            sent,
            accepted,
            refused,
            returned,
            written_off,
            bounded(&one.totals.approved_by.join(", "), 200),
        ]
    });
    let mut parts = vec![format!("{} ({})", statement.title(), statement.time_zone)];
    if statement.deliveries.is_empty() {
        parts.push("No files were sent in this month.".to_owned());
    } else {
        parts.push(output::table(["", "Files", sent, accepted, refused, returned, written_off], totals).trim_fmt());
        parts.push(
            output::table(["Date", "Files", sent, accepted, refused, returned, written_off, "Approved by"], deliveries)
                .trim_fmt(),
        );
    }
    parts.extend((!statement.notes.is_empty()).then(|| statement.notes.join("\n")));
    parts.join("\n\n")
}
