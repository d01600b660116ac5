//! The places that have the table of rows: its own page, a job's page, and the results of a search for jobs.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use maud::{Html, html};
use serde_json::json;
use waybill_api::requests::destinations::ListDestinations;
use waybill_api::requests::row_lists::{ListRefusedRows, ListRows};
use waybill_operations::OperationError;
use waybill_operations::jobs::{JobSummary, search};
use waybill_operations::rows::{MOST_LISTED, RowFilter, RowList, RowOrder, STATES};
use waybill_store::rows::owed::WhyOwed;

use super::row_table::{self, WAIT_SECONDS};
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::text::{number, prose, refusal};
use crate::widgets::{audited, search_field};

/// How many rows the table has on a page that is about something else.
const FIRST_ROWS: u32 = 20;
const ON_OWN_PAGE: u32 = 100;
const ORDERS: [(&str, &str, RowOrder); 4] = [
    ("", "Newest first", RowOrder::Newest),
    ("oldest", "Oldest first", RowOrder::Oldest),
    ("largest", "Largest amount", RowOrder::Largest),
    ("smallest", "Smallest amount", RowOrder::Smallest),
];

fn request(visit: &Visit<'_>, filter: &RowFilter, limit: u32) -> ListRows {
    let time_zone = Some(visit.preferences.zone.name().to_owned());
    ListRows { search: filter.to_string(), time_zone, limit: Some(limit), ..ListRows::default() }
}

pub(super) async fn page(visit: &Visit<'_>, search: &str) -> Result<Page> {
    let filter = RowFilter::parse(search).map_err(OperationError::invalid);
    let read = async {
        let filter = filter?;
        let list = visit.ask(own_request(visit, &filter)).await?;
        Ok((list, filter))
    };
    match read.await {
        Ok((list, filter)) => page_of(visit, &list, &filter).await,
        Err(OperationError::Refused(refused)) if refused.code == "Invalid" && visit.parameter("format").is_none() => {
            let body = html! { (heading(visit, search).await?) (refusal(visit, OperationError::Refused(refused))) };
            Ok(Page::new("Rows", body))
        }
        Err(error) => Err(error),
    }
}

fn own_request(visit: &Visit<'_>, filter: &RowFilter) -> ListRows {
    let typed = visit.parameter("order").unwrap_or_default();
    let order = ORDERS.iter().find(|(name, ..)| *name == typed).map_or_default(|(.., order)| *order);
    if visit.parameter("format").is_some() {
        return ListRows { order, ..request(visit, filter, MOST_LISTED) };
    }
    ListRows { order, cursor: visit.parameter("cursor"), ..request(visit, filter, ON_OWN_PAGE) }
}

async fn heading(visit: &Visit<'_>, search: &str) -> Result<Html> {
    let mut terms = search::completions(&visit.ask(ListDestinations { retired: true }).await?);
    terms.retain(|term| !["state:", "key:", "by:", "revision:", "builder:"].iter().any(|own| term.starts_with(own)));
    terms.extend(["state:", "reason:", "month:", "month:last"].map(str::to_owned));
    terms.extend(STATES.map(|(name, _)| format!("state:{name}")));
    let example = "A key or a name, or partner:NAME state:returned month:last";
    Ok(html! { div.heading { h1 { "Rows" } (search_field(visit, "/rows", ("Search rows", example), search, &terms)) } })
}

async fn page_of(visit: &Visit<'_>, list: &RowList, filter: &RowFilter) -> Result<Page> {
    if visit.parameter("format").is_some() {
        let csv = row_table::with_values(visit, list, filter, None).await.csv(list, &visit.preferences.zone);
        return Ok(Page { csv: Some(csv), ..Page::new("rows", html! {}) });
    }
    let table = row_table::with_values(visit, list, filter, Some(WAIT_SECONDS)).await;
    let (search, order) = (filter.to_string(), visit.parameter("order").unwrap_or_default());
    let link = |order: &str, more: (&str, &str)| visit.link("/rows", &[("q", &search), ("order", order), more]);
    let has_all = filter.text().is_some() || list.job.is_some();
    let state = filter.get("state").unwrap_or(if has_all { "" } else { "open" });
    let states = has_all.then_some(("", "All")).into_iter();
    let states = states.chain(filter.text().map(|_| ("accepted", "Accepted"))).chain(STATES);
    let first = visit.parameter("cursor").and_then(|cursor| cursor.parse::<u64>().ok()).unwrap_or_default();
    let body = html! {
        (heading(visit, &search).await?)
        div.heading {
            nav.tabs aria-label="States" { @for (name, title) in states {
                a href=(visit.rows_link(&filter.with("reason", "").with("state", name).to_string())) aria-current=[(name == state).then_some("true")] { (title) }
            } }
            @if let Some(job) = list.job { a.button href=(visit.job_link(job)) { "Open the job" } }
        }
        section.card.stack data-reloads aria-label="Results" {
            div.heading {
                (row_table::totals(list))
                @if list.count > 1 { nav.chips aria-label="Order" { @for (name, title, _) in ORDERS {
                    a href=(link(name, ("", ""))) aria-current=[(name == order).then_some("true")] { (title) }
                } } }
            }
            @if let Some(month) = filter.get("month") { p.faint {
                "These are rows of the files that were sent in that month, as in its statement. "
                @if state == "written-off" && month != "last" {
                    a href=(visit.rows_link(&filter.with("month", "").with("on", month).to_string())) { "List all write-offs that were decided in it, also of rows that were never sent." }
                }
            } }
            (row_table::reasons(visit, list, filter))
            (row_table::markup(visit, list, &table, filter, true))
            @if let Some(why) = &list.why_none { p.empty { (prose(visit, why)) } }
        }
        @if !list.items.is_empty() { div.pager {
            a href=(link(&order, ("format", "csv"))) { "Download as CSV" }
            @if first > 0 || list.next.is_some() { span.faint { "Rows " (number(first + 1)) " to " (number(first + list.items.len() as u64)) } }
            @if first > 0 { a.button href=(link(&order, ("cursor", &first.saturating_sub(ON_OWN_PAGE.into()).to_string()))) rel="prev" { "Previous page" } }
            @if let Some(next) = &list.next { a.button rel="next" href=(link(&order, ("cursor", next))) { "Next page" } }
        } }
        (row_table::bar(visit))
    };
    Ok(Page::new("Rows", body))
}

/// The first rows of a list, with links to the rest.
async fn first_rows(visit: &Visit<'_>, list: &RowList, filter: &RowFilter, can_select: bool) -> Html {
    let (table, search) = (row_table::with_values(visit, list, filter, Some(WAIT_SECONDS)).await, filter.to_string());
    html! { div.stack {
        (row_table::totals(list))
        (row_table::reasons(visit, list, filter))
        (row_table::markup(visit, list, &table, filter, can_select))
        div.pager {
            a href=(visit.link("/rows", &[("q", &search), ("format", "csv")])) { "Download as CSV" }
            @if list.next.is_some() { "These are the first " (FIRST_ROWS) "." a.button href=(visit.rows_link(&search)) { "Show all" } }
        }
    } }
}

fn title_of_card(job: &JobSummary) -> Option<&'static str> {
    let owed = || job.keyed_rows.iter().flat_map(|rows| rows.owed.counts.keys());
    if job.standing.as_ref().is_some_and(|standing| standing.has_rows_to_list) {
        Some("Rows that were not accepted")
    } else if owed().any(|why| *why == WhyOwed::Bad) {
        Some("Invalid rows")
    } else {
        owed().any(|why| why.needs_person()).then_some("Rows that wait for a decision")
    }
}

/// True if the job's page shows this visitor a table of rows.
pub(super) fn is_shown(visit: &Visit<'_>, job: &JobSummary) -> bool {
    title_of_card(job).is_some() && visit.may::<ListRefusedRows>()
}

/// The card on a job's page. It is empty if the job has no such rows.
pub(super) async fn card(visit: &Visit<'_>, job: &JobSummary) -> Html {
    let Some(title) = title_of_card(job) else { return html! {} };
    let content = if is_shown(visit, job) {
        let facts = json!([job.standing, job.keyed_rows.as_ref().map(|rows| (&rows.owed, &rows.sums))]);
        let version = BuildHasherDefault::<DefaultHasher>::default().hash_one(facts.to_string());
        let read = async {
            let filter = RowFilter::default().with("job", &job.job.to_string());
            let list = visit.ask(request(visit, &filter, FIRST_ROWS)).await?;
            Ok(first_rows(visit, &list, &filter, true).await)
        };
        audited(visit, &format!("refused-{version}"), Box::pin(read)).await
    } else {
        html! { small { "You need the downloader role to see which rows they are, and why." } }
    };
    html! { section #refused.card { h2 { (title) } (content) } }
}

/// What a search for jobs finds among the rows.
pub(super) enum Found {
    /// No job was found, so this takes the place of the page.
    Page(Page),
    Card(Html),
    /// It has what a search for rows can find.
    Nothing(Option<String>),
}

/// `jobs` is `None` if the search cannot be one for jobs, and else says whether it has found any.
pub(super) async fn search(visit: &Visit<'_>, search: &str, jobs: Option<bool>) -> Result<Found> {
    let filter = RowFilter::parse(search)
        .ok()
        .filter(|filter| filter.text().is_some() || (jobs.is_none() && !search.is_empty()));
    let Some(filter) = filter else { return Ok(Found::Nothing(None)) };
    let has_jobs = jobs == Some(true);
    let request = if has_jobs { request(visit, &filter, FIRST_ROWS) } else { own_request(visit, &filter) };
    Ok(match visit.ask(ListRows { cursor: None, ..request }).await {
        Ok(list) if list.items.is_empty() && jobs.is_some() => Found::Nothing(list.why_none),
        Ok(list) if has_jobs => {
            Found::Card(html! { section.card { h2 { "Rows" } (first_rows(visit, &list, &filter, false).await) } })
        }
        Ok(list) => Found::Page(page_of(visit, &list, &filter).await?),
        // The search for jobs has refused the same words, and says why.
        Err(OperationError::Refused(_)) if jobs.is_none() => Found::Nothing(None),
        Err(error @ OperationError::Refused(_)) => Found::Card(refusal(visit, error)),
        Err(error) => return Err(error),
    })
}
