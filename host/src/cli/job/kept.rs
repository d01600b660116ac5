//! `waybill job preview`: what is kept of a job.

use waybill_api::Operation;
use waybill_api::requests::kept_files::PreviewKeptFile;
use waybill_operations::jobs::kept::{Comparison, FilePreview, RowChange, RowChanges, caption};
use waybill_operations::text::row_words::sums_and_rows;
use waybill_operations::text::words::{bounded, counted};
use waybill_rules::keeping::RowTable;

use crate::cli::arguments::{By, OneJob};
use crate::cli::backend::Backend;
use crate::cli::output::{Ended, Output};

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Preview {
    #[command(flatten)]
    target: OneJob,
    /// For a set, show only the file with this name.
    #[arg(long, value_name = "NAME")]
    file: Option<String>,
    /// How many lines to show, up to 100.
    #[arg(long, default_value_t = 10)]
    lines: u8,
    /// How many rows to show of a file that needs an approval, up to 5000.
    #[arg(long, default_value_t = 20)]
    rows: u16,
    /// Read the file in this encoding, such as windows-1250 [default: the bundle's, or UTF-8].
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    #[command(flatten)]
    by: By,
}

impl Preview {
    pub async fn run(self, backend: &Backend, output: Output) -> anyhow::Result<Ended> {
        let Self { target, file, lines, rows, encoding, by } = self;
        let request = PreviewKeptFile { job: target.job, file, lines: Some(lines), rows: Some(rows), encoding };
        let previews = backend.ask(&target.tenant, Some(&by), request).await?;
        output.answer(&previews, || in_words(&previews))?;
        Ok(Ended::Done)
    }
}

pub(super) fn in_words(previews: &<PreviewKeptFile as Operation>::Answer) -> String {
    let more = (previews.left_out > 0)
        .then(|| format!("The set has {}. Name one with --file.", counted(previews.left_out as u64, "more file")));
    let terms = Some(previews.payment_terms().join("\n")).filter(|terms| !terms.is_empty());
    let tables = previews.changes.iter().map(changes).chain(previews.tables.iter().map(table));
    let for_approver = previews.comparison.iter().filter_map(compared).chain(terms).chain(tables);
    for_approver.chain(previews.files.iter().map(first_lines)).chain(more).collect::<Vec<_>>().join("\n\n")
}

fn compared(comparison: &Comparison) -> Option<String> {
    let mut lines: Vec<_> = comparison.total.iter().map(|total| format!("Total: {total}")).collect();
    lines.extend(comparison.sentences.iter().cloned());
    lines.extend(comparison.files.earlier.iter().map(|one| {
        let total = sums_and_rows(one.figures.rows, &one.figures.sums).unwrap_or_default();
        format!("  {}  {total}  {}", one.at, bounded(&one.delivery_key, 200))
    }));
    (comparison.total.is_some() || comparison.is_unusual).then(|| lines.join("\n"))
}

fn table(rows: &RowTable) -> String {
    grid(&caption(rows), &rows.columns, &rows.rows)
}

fn changes(changes: &RowChanges) -> String {
    let line = |row: &RowChange| {
        let cell = |(column, value): (&String, &String)| match row.earlier.get(column) {
            Some(earlier) => format!("{earlier} → {value}"),
            None => value.clone(),
        };
        [row.kind.word().to_owned()].into_iter().chain(changes.columns.iter().zip(&row.values).map(cell)).collect()
    };
    let columns: Vec<_> = [String::new()].into_iter().chain(changes.columns.clone()).collect();
    let text = grid(&changes.caption(), &columns, &changes.rows.iter().map(line).collect::<Vec<_>>());
    changes.limits(changes.rows.len()).into_iter().fold(text, |text, limits| format!("{text}\n{limits}"))
}

/// No line is wrapped, so that each row can be searched for.
fn grid(title: &str, columns: &[String], rows: &[Vec<String>]) -> String {
    // A changed cell has two values of up to 201 characters.
    let cells = |values: &[String]| values.iter().map(|value| bounded(value, 405)).collect::<Vec<_>>();
    let mut table = comfy_table::Table::new();
    table
        .load_style(comfy_table::presets::NOTHING)
        .set_header(cells(columns))
        .add_rows(rows.iter().map(|row| cells(row)));
    format!("{title}:\n{}", table.trim_fmt())
}

fn first_lines(file: &FilePreview) -> String {
    let mut lines = vec![format!("{}: {}, SHA-256 {}", file.name, file.size(), file.sha256)];
    lines.extend(file.lines.iter().flatten().map(|line| format!("  {line}")));
    lines.extend(file.has_more.then(|| "  …".to_owned()));
    lines.extend(file.notes.iter().cloned());
    lines.join("\n")
}
