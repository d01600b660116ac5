//! A table that can be shown as HTML or downloaded as CSV.

use maud::{Html, html};
use waybill_api::requests::fields::{Limit, Page};
use waybill_operations::OperationError;
use waybill_operations::text::csv;
use waybill_rules::shown::{shown, visible};
use waybill_store::Timestamp;

use super::text;
use crate::visit::{Result, Visit};

/// The most rows of a download.
pub const MOST_DOWNLOADED: usize = 20_000;

pub struct Table {
    headers: Vec<String>,
    rows: Vec<Vec<Cell>>,
    /// One entry for each row, if any can be selected.
    choices: Vec<Option<Choice>>,
}

/// The checkbox of a row.
pub struct Choice {
    pub id: String,
    pub name: String,
    /// Select all leaves it out.
    pub is_apart: bool,
}

pub struct Cell {
    text: String,
    /// `None` if the cell is empty.
    markup: Option<Html>,
    is_number: bool,
}

impl Cell {
    pub fn new(text: impl std::fmt::Display, markup: Html) -> Self {
        let markup = Some(markup.into_string()).filter(|markup| !markup.is_empty()).map(Html::from_already_escaped);
        Self { text: text.to_string(), markup, is_number: false }
    }

    pub fn text(text: &str) -> Self {
        Self::new(text, html! { (text) })
    }

    /// A name, a key or a file's name, which does not wrap.
    pub fn name(text: &str) -> Self {
        Self::new(
            text,
            if text.is_empty() {
                html! {}
            } else {
                name(text, &html! { (text) })
            },
        )
    }

    pub fn link(text: &str, to: &str) -> Self {
        Self::new(text, name(text, &html! { a href=(to) { (text) } }))
    }

    pub fn number(number: Option<u64>) -> Self {
        Self {
            is_number: true,
            ..number.map_or(Self::text(""), |number| Self::new(number, html! { (text::number(number)) }))
        }
    }

    /// An amount, which is aligned like a number. It is for pages only.
    pub fn figure(text: &str) -> Self {
        Self { is_number: true, ..Self::new("", html! { @if !text.is_empty() { span.amount { (text) } } }) }
    }

    pub fn time(visit: &Visit<'_>, at: impl Into<Option<Timestamp>>) -> Self {
        at.into().map_or(Self::text(""), |at| Self::new(visit.preferences.zone.rfc_3339(at.0), text::time(visit, at)))
    }

    pub fn recent(visit: &Visit<'_>, at: impl Into<Option<Timestamp>>) -> Self {
        at.into().map_or(Self::text(""), |at| Self::new(visit.preferences.zone.rfc_3339(at.0), text::recent(visit, at)))
    }

    fn field(&self) -> String {
        if self.is_number { self.text.clone() } else { csv::field(&self.text) }
    }
}

impl Table {
    pub fn new<const N: usize>(headers: [&'static str; N], rows: impl IntoIterator<Item = [Cell; N]>) -> Self {
        Self::with_columns(headers.map(str::to_owned).into(), rows.into_iter().map(Vec::from).collect())
    }

    pub const fn with_columns(headers: Vec<String>, rows: Vec<Vec<Cell>>) -> Self {
        Self { headers, rows, choices: Vec::new() }
    }

    /// Gives rows a checkbox, for the actions of [`super::selection::bar`].
    pub fn with_choices(self, choices: impl IntoIterator<Item = Option<Choice>>) -> Self {
        Self { choices: choices.into_iter().collect(), ..self }
    }

    /// On a phone, each row is a card.
    pub fn markup(&self, if_empty: &str) -> Html {
        html! {
            @if let Some(first) = self.rows.first() {
                table.stacks.selectable[!self.choices.is_empty()] {
                    thead { tr {
                        @if !self.choices.is_empty() { th.choice { label { input #select-all type="checkbox" autocomplete="off"; span { "Select all" } } } }
                        @for (name, cell) in self.headers.iter().zip(first) { th.number[cell.is_number] { (name) } }
                    } }
                    tbody { @for (index, row) in self.rows.iter().enumerate() {
                        @let choice = self.choices.get(index);
                        tr id=[choice.and_then(Option::as_ref).map(|choice| format!("row-{}", choice.id))] {
                            @if let Some(choice) = choice { td.choice { @if let Some(Choice { id, name, is_apart }) = choice {
                                label { input id={ "select-" (id) } type="checkbox" autocomplete="off" value=(id) data-choice=(visible(name)) data-apart[*is_apart] aria-label={ "Select " (visible(name)) }; }
                            } } }
                            @for (name, cell) in self.headers.iter().zip(row) {
                                td.number[cell.is_number] data-label=(name) { @if let Some(markup) = &cell.markup { div { (markup) } } }
                            }
                        }
                    } }
                }
            } @else { p.empty { (if_empty) } }
        }
    }

    pub fn csv(&self) -> String {
        csv::document(
            &self.headers.iter().map(String::as_str).collect::<Vec<_>>(),
            self.rows.iter().map(|row| row.iter().map(Cell::field).collect()),
        )
    }
}

/// A name on one line. If the column has no room for all of it, its tooltip has the rest.
pub fn name(text: &str, markup: &Html) -> Html {
    const ALWAYS_FITS: usize = 16;
    html! { span.name title=[(text.len() > ALWAYS_FITS).then(|| shown(text))] { (markup) } }
}

/// The links below a table. They keep the page's filter.
pub fn pager(visit: &Visit<'_>, next: Option<&str>) -> Html {
    let link = |more: Option<(&str, &str)>| {
        let given = visit.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let filter = given.filter(|(name, _)| !["tenant", "cursor", "format"].contains(name));
        visit.link("", &filter.chain(more).collect::<Vec<_>>())
    };
    html! {
        div.pager {
            a href=(link(Some(("format", "csv")))) { "Download as CSV" }
            @if visit.parameter("cursor").is_some() { a.button href=(link(None)) { "First page" } }
            @if let Some(next) = next { a.button rel="next" href=(link(Some(("cursor", next)))) { "Next page" } }
        }
    }
}

/// Reads one page of a list, or all pages for a download.
pub async fn pages<T, F>(visit: &Visit<'_>, read: impl Fn(Limit, Option<String>) -> F) -> Result<Page<T>>
where
    F: Future<Output = Result<Page<T>>>,
{
    if visit.parameter("format").is_none() {
        return read(Limit::default(), visit.parameter("cursor")).await;
    }
    let mut all = read(Limit(500), None).await?;
    while all.next.is_some() {
        if all.items.len() >= MOST_DOWNLOADED {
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
