//! The top of the page of a job that awaits approval: the amounts, the buttons, and a comparison with the previous
//! files.

use maud::{Html, html};
use serde_json::json;
use waybill_api::requests::kept_files::PreviewKeptFile;
use waybill_operations::explain::Mention;
use waybill_operations::jobs::JobSummary;
use waybill_operations::jobs::kept::{Comparison, Previews, RowChangeKind, RowChanges, caption};
use waybill_operations::text::row_words::money;
use waybill_operations::text::words::{bounded, counted};
use waybill_store::rows::of_job::AmountSum;
use waybill_store::statements::Figures;

use crate::visit::{Result, Visit};
use crate::widgets::audited;
use crate::widgets::chart::{length, level};
use crate::widgets::form::Form;
use crate::widgets::text::{number, prose, recent};

/// Asks for all rows that are kept.
const ALL_ROWS: u16 = u16::MAX;
/// More rows would push the buttons too far down on a phone.
const FIRST_ROWS: usize = 5;

/// It is empty unless the job's file waits for an approval.
pub(super) async fn cards(visit: &Visit<'_>, job: &JobSummary, buttons: &Html) -> Html {
    let Some(comparison) = &job.comparison else { return html! {} };
    let rows = match job.kept_files.last().filter(|last| last.has_rows) {
        Some(last) if visit.may::<PreviewKeptFile>() => {
            audited(visit, &format!("rows-{}", last.sha256), first_rows(visit, job)).await
        }
        Some(_) => html! { small { "You need the downloader role to see the rows." } },
        None => html! {},
    };
    html! { div #to-approve.columns.wide-first {
        section.card aria-label="Approval" { (warnings(visit, comparison)) (rows) (buttons) }
        @if comparison.total.is_some() { section.card { h2 { "Compared with recent files" } (beside_last_files(visit, comparison)) } }
    } }
}

/// The rows with the largest amounts. If there are no amounts, or not all rows are kept, they are the first rows.
async fn first_rows(visit: &Visit<'_>, job: &JobSummary) -> Result<Html> {
    let request =
        PreviewKeptFile { job: job.job.to_string(), file: None, lines: Some(1), rows: Some(ALL_ROWS), encoding: None };
    let previews = visit.ask(request).await?;
    let with_amounts =
        previews.tables.iter().find(|table| amount_column(&previews, &table.query, &table.columns).is_some());
    let Some(table) = with_amounts.or(previews.tables.first()) else { return Ok(payment_terms(&previews)) };
    let (amount, mut rows) = (amount_column(&previews, &table.query, &table.columns), Vec::from_iter(&table.rows));
    let which = match amount {
        _ if rows.len() as u64 == table.total && rows.len() <= FIRST_ROWS => String::new(),
        Some(column) if rows.len() as u64 == table.total => {
            let size = |row: &[String]| row.get(column).and_then(|value| value.parse().ok()).map_or(0.0, f64::abs);
            rows.sort_by(|one, other| size(other).total_cmp(&size(one)));
            format!("The {FIRST_ROWS} largest of ")
        }
        _ => format!("The first {} of ", rows.len().min(FIRST_ROWS)),
    };
    let query = if previews.tables.len() > 1 { format!(" from {}", table.query) } else { String::new() };
    let title = format!("{which}{}{query}", counted(table.total, "row"));
    let all =
        Form::new::<PreviewKeptFile>("Show the rows", json!({ "job": job.job, "rows": ALL_ROWS })).sent_on_opening();
    Ok(html! {
        (payment_terms(&previews))
        @for one in &previews.changes { h2 { (one.caption()) } (changed_rows(&previews, one, FIRST_ROWS)) }
        div.heading { h2 { (title) } (all.button(visit)) }
        (row_table(&title, &table.columns, amount, rows.into_iter().take(FIRST_ROWS)))
    })
}

/// What a preview shows before the first lines: the total, and the rows from which the file was built.
pub(crate) fn for_approver(visit: &Visit<'_>, previews: &Previews) -> Html {
    html! {
        @if let Some(comparison) = &previews.comparison { (total(visit, comparison)) }
        (payment_terms(previews))
        @for one in &previews.changes { p { b { (one.caption()) } } (changed_rows(previews, one, one.rows.len())) }
        @for table in &previews.tables {
            p { b { (caption(table)) } }
            (row_table(&caption(table), &table.columns, amount_column(previews, &table.query, &table.columns), table.rows.iter()))
        }
    }
}

fn payment_terms(previews: &Previews) -> Html {
    let sentences = previews.payment_terms();
    html! { @if !sentences.is_empty() { p.payment-terms { (sentences.join(" ")) } } }
}

fn amount_column(previews: &Previews, query: &str, columns: &[String]) -> Option<usize> {
    let name = previews.amount_columns.get(query)?;
    columns.iter().position(|column| column == name)
}

/// The positions of the columns, with the amount first.
fn column_order(columns: &[String], amount: Option<usize>) -> Vec<usize> {
    amount.into_iter().chain((0..columns.len()).filter(|at| Some(*at) != amount)).collect()
}

fn changed_rows(previews: &Previews, changes: &RowChanges, most: usize) -> Html {
    let amount = amount_column(previews, &changes.query, &changes.columns);
    let mut order = column_order(&changes.columns, amount);
    // Columns with a change follow the amount, so that they are seen without scrolling.
    let has_change = |name| changes.rows.iter().take(most).any(|row| row.earlier.contains_key(name));
    order.sort_by_key(|at| Some(*at) != amount && !changes.columns.get(*at).is_some_and(has_change));
    html! {
        div.row-table tabindex="0" role="group" aria-label=(changes.caption()) { table {
            thead { tr { th { "Change" } @for column in order.iter().filter_map(|at| changes.columns.get(*at)) { th { (column) } } } }
            tbody { @for row in changes.rows.iter().take(most) { tr {
                th scope="row" { (row.kind.word()) }
                @for (column, value) in order.iter().filter_map(|at| changes.columns.get(*at).zip(row.values.get(*at))) {
                    td { @match row.earlier.get(column) {
                        Some(earlier) => { del { (earlier) } " → " ins { (value) } }
                        None if row.kind == RowChangeKind::Removed => del { (value) },
                        None => (value),
                    } }
                }
            } } }
        } }
        @if let Some(limits) = changes.limits(most.min(changes.rows.len())) { small { (limits) } }
    }
}

fn row_table<'a>(
    title: &str,
    columns: &[String],
    amount: Option<usize>,
    rows: impl Iterator<Item = &'a Vec<String>>,
) -> Html {
    let order = column_order(columns, amount);
    html! { div.row-table.amount-first[amount.is_some()] tabindex="0" role="group" aria-label=(title) { table {
        thead { tr { @for column in order.iter().filter_map(|at| columns.get(*at)) { th { (column) } } } }
        tbody { @for row in rows { tr { @for value in order.iter().filter_map(|at| row.get(*at)) { td { (value) } } } } }
    } } }
}

pub(super) fn total(visit: &Visit<'_>, comparison: &Comparison) -> Html {
    html! { @if let Some(total) = &comparison.total { p.headline { "Total: " (total) } } (warnings(visit, comparison)) }
}

fn warnings(visit: &Visit<'_>, comparison: &Comparison) -> Html {
    html! { @if comparison.is_unusual { p.note.warn { b { "This file is unusual. " } (prose(&visit.mentioning(comparison.warnings.iter().filter_map(|warning| Mention::in_warning(warning))), &comparison.warnings.join(" "))) } } }
}

/// Amounts in different currencies cannot be compared, so each sum has bars of its own.
fn beside_last_files(visit: &Visit<'_>, comparison: &Comparison) -> Html {
    if comparison.files.earlier.is_empty() {
        return html! { p.faint { "There is no earlier file to compare it with." } };
    }
    let sums = &comparison.files.own.figures.sums;
    let of_sum = |own: &AmountSum| {
        let title = if sums.iter().all(|sum| sum.query == own.query) {
            "Total".to_owned()
        } else {
            format!("Total for {}", own.query)
        };
        levels(visit, comparison, &title, &|figures| {
            let sum = figures.sums.iter().find(|sum| (&sum.query, &sum.currency) == (&own.query, &own.currency))?;
            Some((sum.sent.parse().ok()?, money(&sum.sent, &bounded(&sum.currency, 20))))
        })
    };
    html! { table.levels {
        @for sum in sums { (of_sum(sum)) }
        (levels(visit, comparison, "Rows", &|figures| figures.rows.map(|rows| (length(rows), number(rows)))))
    } }
}

/// The length of a bar, and the exact figure beside it.
type Bar = (f64, String);

fn levels(visit: &Visit<'_>, comparison: &Comparison, title: &str, bar: &dyn Fn(&Figures) -> Option<Bar>) -> Html {
    let (own, earlier) = (&comparison.files.own, &comparison.files.earlier);
    let all: Vec<_> = earlier.iter().chain([own]).filter_map(|one| Some(bar(&one.figures)?.0)).collect();
    let cells = |figures: &Figures, tone: &str| {
        html! { @match bar(figures) {
            Some((value, exact)) => { td { (level(tone, value, &all)) } td.number { (exact) } }
            None => { td {} td.number { "–" } }
        } }
    };
    html! { tbody {
        tr { th colspan="3" scope="rowgroup" { (title) } }
        tr.own { th scope="row" { "This file" } (cells(&own.figures, if comparison.is_unusual { "warn" } else { "busy" })) }
        @for one in earlier { tr { th scope="row" { a href=(visit.job_link(one.job)) { (recent(visit, one.at)) } } (cells(&one.figures, "idle")) } }
    } }
}
