//! A table that is shown, or downloaded.

use maud::{Markup, html};
use waybill_api::requests::fields::{Limit, Page};
use waybill_operations::OperationError;
use waybill_store::Timestamp;

use super::text;
use crate::visit::{Result, Visit};

pub struct Table {
    headers: Vec<&'static str>,
    rows: Vec<Vec<Cell>>,
}

pub struct Cell {
    text: String,
    markup: Markup,
    is_number: bool,
}

impl Cell {
    pub fn new(text: impl std::fmt::Display, markup: Markup) -> Self {
        Self { text: text.to_string(), markup, is_number: false }
    }

    pub fn text(text: &str) -> Self {
        Self::new(text, html! { (text) })
    }

    pub fn link(text: &str, to: &str) -> Self {
        Self::new(text, html! { a href=(to) { (text) } })
    }

    pub fn number(number: Option<u64>) -> Self {
        Self {
            is_number: true,
            ..number.map_or(Self::text(""), |number| Self::new(number, html! { (text::number(number)) }))
        }
    }

    pub fn time(visit: &Visit<'_>, at: impl Into<Option<Timestamp>>) -> Self {
        at.into().map_or(Self::text(""), |at| Self::new(visit.preferences.zone.rfc_3339(at.0), text::time(visit, at)))
    }

    /// The cell as a CSV field. A spreadsheet would run `=…`, and turn `007` into 7, so an apostrophe in front keeps both as text.
    fn field(&self) -> String {
        let text = &self.text;
        let is_plain_number = text.parse::<i64>().is_ok_and(|number| number.to_string() == *text && text.len() < 12);
        let looks_numeric = text.starts_with(|c: char| c.is_ascii_digit())
            && text.chars().all(|c| c.is_ascii_digit() || ".,-/:eE%".contains(c));
        let is_formula = text.trim_start().starts_with(['=', '+', '-', '@']) || text.starts_with(['\t', '\r']);
        match (self.is_number || is_plain_number, looks_numeric || is_formula) {
            (true, _) => text.clone(),
            (false, guarded) => format!("\"{}{}\"", if guarded { "'" } else { "" }, text.replace('"', "\"\"")),
        }
    }
}

impl Table {
    pub fn new<const N: usize>(headers: [&'static str; N], rows: impl IntoIterator<Item = [Cell; N]>) -> Self {
        Self { headers: headers.into(), rows: rows.into_iter().map(Vec::from).collect() }
    }

    /// On a phone, each row is a card.
    pub fn markup(&self, if_empty: &str) -> Markup {
        html! {
            @if let Some(first) = self.rows.first() {
                table.stacks {
                    thead { tr { @for (name, cell) in self.headers.iter().zip(first) { th.number[cell.is_number] { (name) } } } }
                    tbody { @for row in &self.rows { tr { @for (name, cell) in self.headers.iter().zip(row) {
                        td.number[cell.is_number] data-label=(name) { @if !cell.markup.0.is_empty() { div { (cell.markup) } } }
                    } } } }
                }
            } @else { p.empty { (if_empty) } }
        }
    }

    /// The table as CSV, with the byte order mark by which spreadsheets recognize UTF-8.
    pub fn csv(&self) -> String {
        let lines = self.rows.iter().map(|row| row.iter().map(Cell::field).collect::<Vec<_>>().join(","));
        lines.fold(format!("\u{feff}{}\r\n", self.headers.join(",")), |text, line| text + &line + "\r\n")
    }
}

/// The links below a table. They keep the page's filter.
pub fn pager(visit: &Visit<'_>, next: Option<&str>) -> Markup {
    let search = visit.parameter("q").unwrap_or_default();
    html! {
        div.pager {
            a href=(visit.link("", &[("q", &search), ("format", "csv")])) { "Download as CSV" }
            @if visit.parameter("cursor").is_some() { a.button href=(visit.link("", &[("q", &search)])) { "First page" } }
            @if let Some(next) = next { a.button rel="next" href=(visit.link("", &[("q", &search), ("cursor", next)])) { "Next page" } }
        }
    }
}

/// Reads one page of a list, or all pages for a download.
pub async fn pages<T, F>(visit: &Visit<'_>, read: impl Fn(Limit, Option<String>) -> F) -> Result<Page<T>>
where
    F: Future<Output = Result<Page<T>>>,
{
    const MOST_ROWS: usize = 20_000;
    if visit.parameter("format").is_none() {
        return read(Limit::default(), visit.parameter("cursor")).await;
    }
    let mut all = read(Limit(500), None).await?;
    while all.next.is_some() {
        if all.items.len() >= MOST_ROWS {
            return Err(OperationError::invalid(
                "a download has at most 20,000 rows; narrow the search, or use the API",
            ));
        }
        let page = read(Limit(500), all.next).await?;
        all.items.extend(page.items);
        all.next = page.next;
    }
    Ok(all)
}
