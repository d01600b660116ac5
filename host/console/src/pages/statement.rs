//! A destination's statement for a month, as a page to print and as CSV.

use maud::{Html, html};
use waybill_api::requests::destinations::ShowDestination;
use waybill_api::requests::row_lists::ListRefusedRows;
use waybill_api::requests::statements::ShowStatement;
use waybill_operations::rows::RowFilter;
use waybill_operations::statement::{FIGURES, Statement, figures, label, remarks};
use waybill_store::statements::{Figures, StatedArrival, StatedDelivery, StatedTotal};

use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::table::{Cell, Table};

pub(super) async fn page(visit: &Visit<'_>, typed: &str) -> Result<Page> {
    let (month, time_zone) = (visit.parameter("month"), visit.parameter("time_zone"));
    let by_run = visit.parameter("format").is_none();
    let statement = visit.ask(ShowStatement { destination: typed.to_owned(), month, time_zone, by_run }).await?;
    if visit.parameter("format").is_some() {
        // The name goes into an HTTP header.
        let name = statement.destination_name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        return Ok(Page { csv: Some(statement.csv()), ..Page::new(format!("{name}-{}", statement.month), html! {}) });
    }
    let profile = visit.ask(ShowDestination { destination: statement.destination.to_string() }).await?;
    let link = |months, format| {
        let (month, zone) = (statement.month_after(months, "%Y-%m"), visit.parameter("time_zone").unwrap_or_default());
        visit.link("", &[("month", &month), ("time_zone", &zone), ("format", format)])
    };
    let issued = statement.zone().at(statement.issued_at.0).strftime("%-d %B %Y, %R").to_string();
    let write_offs = RowFilter::default().with("destination", &statement.destination_name).with("state", "written-off");
    let write_offs = write_offs.with("on", &statement.month).with("zone", &statement.time_zone);
    let body = html! {
        (super::partner::tabs(visit, &profile, "statement"))
        article.card.receipt.statement {
            div.heading {
                h1 { (statement.title()) }
                div.buttons {
                    a.button rel="prev" href=(link(-1, "")) { "‹ " (statement.month_after(-1, "%B")) }
                    a.button rel="next" href=(link(1, "")) { (statement.month_after(1, "%B")) " ›" }
                    a.button href=(link(0, "csv")) { "Download as CSV" }
                    button.primary type="button" data-print { "Print" }
                }
            }
            (totals(visit, &statement).markup("No files were sent in this month."))
            @if !statement.notes.is_empty() { ul { @for note in &statement.notes { li { (note) } } } }
            @if visit.may::<ListRefusedRows>() { div.buttons { a href=(visit.rows_link(&write_offs.to_string())) { "List all write-offs that were decided in this month" } } }
            @if !statement.deliveries.is_empty() { h2 { "Deliveries" } (deliveries(visit, &statement).markup("")) }
            p.faint {
                "Issued " (issued) " for the partner " (statement.partner) ". Times are in " (statement.time_zone) ". "
                "Files that were not sent, or are known not to have arrived, are not listed."
            }
        }
    };
    Ok(Page::new(statement.title(), body))
}

fn totals(visit: &Visit<'_>, statement: &Statement) -> Table {
    let row = |total: &StatedTotal| {
        // The table of rows finds a month's rows among its delivered files only.
        let filter = (total.arrival == StatedArrival::Delivered)
            .then(|| format!("destination:{} month:{}", search_word(&statement.destination_name), statement.month));
        let arrival = label(total.arrival);
        let first = [Cell::new(arrival, html! { b { (arrival) } }), Cell::text(&total.files.to_string())];
        first.into_iter().chain(cells(visit, &total.figures, filter.as_deref())).collect()
    };
    let headers = ["Total", "Files"].into_iter().chain(FIGURES).map(str::to_owned);
    Table::with_columns(headers.collect(), statement.totals.iter().map(row).collect())
}

fn search_word(name: &str) -> String {
    if name.contains(char::is_whitespace) { format!("\"{name}\"") } else { name.to_owned() }
}

fn deliveries(visit: &Visit<'_>, statement: &Statement) -> Table {
    let zone = statement.zone();
    let row = |one: &StatedDelivery| {
        let totals = &one.totals;
        let left = zone.at(totals.at.0).strftime("%-d %b, %R").to_string();
        let first =
            [Cell::new(&left, html! { span.amount { (left) } }), Cell::new(&totals.delivery_key, files(visit, one))];
        let figures = cells(visit, &totals.figures, Some(&format!("job:{}", totals.job)));
        first.into_iter().chain(figures).chain([Cell::text(&totals.approved_by.join(", "))]).collect()
    };
    let headers = ["Date", "Files"].into_iter().chain(FIGURES).chain(["Approved by"]).map(str::to_owned);
    Table::with_columns(headers.collect(), statement.deliveries.iter().map(row).collect())
}

fn files(visit: &Visit<'_>, one: &StatedDelivery) -> Html {
    let (totals, remarks) = (&one.totals, remarks(one));
    html! {
        a.files href=(visit.job_link(totals.job)) { @if totals.files.is_empty() { (totals.delivery_key) } @else { (totals.files.join(", ")) } }
        @if one.arrival != StatedArrival::Delivered {
            " " span.badge.warn[one.arrival == StatedArrival::Unknown].idle[one.arrival == StatedArrival::Resent] { (label(one.arrival)) }
        }
        @if !totals.references.is_empty() { small.files { (totals.references.join(", ")) } }
        @if !remarks.is_empty() { small { (remarks) } }
    }
}

fn cells(visit: &Visit<'_>, of: &Figures, filter: Option<&str>) -> [Cell; 5] {
    figures(of).map(|figure| Cell::new(&figure.amount, super::figures::linked(visit, &figure, filter)))
}
