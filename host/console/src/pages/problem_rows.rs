//! The table of a delivery's refused and invalid rows, in which a person decides about each.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use maud::{Markup, html};
use serde_json::json;
use uuid::Uuid;
use waybill_api::requests::fields::Limit;
use waybill_api::requests::job_reads::JobEvents;
use waybill_api::requests::problem_rows::{ListRefusedRows, ReadRowValues};
use waybill_api::verbs::{GiveUp, Retry};
use waybill_operations::jobs::JobSummary;
use waybill_operations::row_words::money;
use waybill_operations::rows::{ProblemLine, ProblemRows, ProblemTable};
use waybill_operations::words::{bounded, sentence};
use waybill_operations::{OperationError, Refusal, command_line};
use waybill_rules::ids::DestinationId;
use waybill_store::rows::owed::WhyOwed;

use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::audited;
use crate::widgets::form::Form;
use crate::widgets::selection::{self, BulkAction};
use crate::widgets::table::{Cell, Choice, MOST_DOWNLOADED, Table, pager};

const TITLE: &str = "Refused and invalid rows";
/// A job's page has this many of the refused rows, and as many invalid ones.
const ON_JOB_PAGE: u16 = 20;
const ON_OWN_PAGE: u16 = 500;
/// A page waits this long for values from the source. A download waits as long as the API allows.
pub(super) const WAIT_SECONDS: u8 = 5;

/// Links to a row's page. `words` are the identifiers of the row, which that page shows only if they really match it.
pub(super) fn row_link(
    visit: &Visit<'_>,
    DestinationId(destination): DestinationId,
    id: Uuid,
    words: &[String],
) -> String {
    let destination = destination.to_string();
    let parameters = words.iter().map(|word| ("key", word.as_str())).chain([("destination", destination.as_str())]);
    visit.link(&format!("/rows/{id}"), &parameters.collect::<Vec<_>>())
}

fn has_rows(job: &JobSummary) -> bool {
    job.standing.as_ref().is_some_and(|standing| standing.has_rows_to_list)
        || job.keyed_rows.as_ref().is_some_and(|rows| rows.owed.counts.contains_key(&WhyOwed::Bad))
}

/// True if the job's page shows this visitor a table of rows.
pub(super) fn is_shown(visit: &Visit<'_>, job: &JobSummary) -> bool {
    has_rows(job) && visit.may::<ListRefusedRows>()
}

/// The card on a job's page. It is empty if the job has no such rows.
pub(super) async fn card(visit: &Visit<'_>, job: &JobSummary) -> Markup {
    let content = if is_shown(visit, job) {
        let facts = json!([job.standing, job.keyed_rows.as_ref().map(|rows| &rows.owed)]);
        let version = BuildHasherDefault::<DefaultHasher>::default().hash_one(facts.to_string());
        audited(visit, &format!("refused-{version}"), Box::pin(first_rows(visit, job.job))).await
    } else {
        html! { small { "You need the downloader role to see which rows they are, and why." } }
    };
    html! { @if has_rows(job) { section #refused.card { h2 { (TITLE) } (content) } } }
}

async fn first_rows(visit: &Visit<'_>, job: Uuid) -> Result<Markup> {
    let mut rows = visit.ask(ListRefusedRows { job: job.to_string(), limit: Limit(ON_JOB_PAGE), cursor: None }).await?;
    let has_more = rows.next.is_some() || rows.invalid.len() > ON_JOB_PAGE.into();
    rows.invalid.truncate(ON_JOB_PAGE.into());
    let why_unread = add_values(visit, &mut rows, job, Some(WAIT_SECONDS)).await;
    let all = |format| visit.link(&format!("/jobs/{job}/refused-rows"), &[("format", format)]);
    Ok(html! {
        (markup(visit, &rows, why_unread.as_deref()))
        div.pager {
            a href=(all("csv")) { "Download as CSV" }
            @if has_more { "These are only the first rows." a.button href=(all("")) { "Show all" } }
        }
    })
}

pub(super) async fn page(visit: &Visit<'_>, typed: &str) -> Result<Page> {
    let job = visit.ask(JobEvents { job: typed.to_owned() }).await?.job.id;
    let read = |cursor| visit.ask(ListRefusedRows { job: job.to_string(), limit: Limit(ON_OWN_PAGE), cursor });
    if visit.parameter("format").is_some() {
        let mut rows = read(None).await?;
        while let Some(cursor) = rows.next.take() {
            if rows.items.len() >= MOST_DOWNLOADED {
                return Err(OperationError::invalid("a download has at most 20,000 rows; use the API"));
            }
            rows.append(read(Some(cursor)).await?);
        }
        add_values(visit, &mut rows, job, None).await;
        return Ok(Page { csv: Some(ProblemTable::of(&rows).csv()), ..Page::new("refused-rows", html! {}) });
    }
    let mut rows = read(visit.parameter("cursor")).await?;
    let why_unread = add_values(visit, &mut rows, job, Some(4 * WAIT_SECONDS)).await;
    let body = html! {
        div.heading { h1 { (TITLE) } a.button href=(visit.job_link(job)) { "Open the job" } }
        section.card data-reloads { (markup(visit, &rows, why_unread.as_deref())) }
        (pager(visit, rows.next.as_deref()))
        (bar(visit, job))
    };
    Ok(Page::new(TITLE, body))
}

/// Adds the values that were not kept, and says why if they cannot be read. The table is still useful without them.
async fn add_values(visit: &Visit<'_>, rows: &mut ProblemRows, job: Uuid, seconds: Option<u8>) -> Option<String> {
    match visit.ask(ReadRowValues::missing_in(rows, job, seconds)?).await {
        Ok(current) => rows.values.extend(current.values),
        Err(error) => return Some(command_line::message(&Refusal::from(error).message)),
    }
    None
}

fn markup(visit: &Visit<'_>, rows: &ProblemRows, why_unread: Option<&str>) -> Markup {
    let table = ProblemTable::of(rows);
    let lines = &table.lines;
    let has_amounts = lines.iter().any(|line| line.amount.is_some());
    let has_both_origins =
        [true, false].into_iter().all(|one| lines.iter().any(|line| line.has_current_values == Some(one)));
    let headers = [("Row", true), ("Amount", has_amounts), ("Reason", true), ("Values", has_both_origins)];
    let shown = headers.iter().filter(|(_, is_shown)| *is_shown).map(|(name, _)| (*name).to_owned());
    let cells = |line: &ProblemLine| {
        let own =
            [name(visit, rows.destination, line), amount(line), reason(line), Cell::text(line.origin_of_values())];
        let own = own.into_iter().zip(headers).filter(|(_, (_, is_shown))| *is_shown).map(|(cell, _)| cell);
        own.chain(line.values.iter().map(|value| Cell::text(value))).collect()
    };
    let mut shown =
        Table::with_columns(shown.chain(table.columns.iter().cloned()).collect(), lines.iter().map(cells).collect());
    let may_decide = (visit.may::<Retry>() || visit.may::<GiveUp>()) && lines.iter().any(|line| line.can_give_up);
    if may_decide {
        let choice = |line: &ProblemLine| {
            let is_preselected = line.can_retry && !line.is_duplicate;
            Some(Choice { id: line.id.filter(|_| line.can_give_up)?, name: recognizable_name(line), is_preselected })
        };
        shown = shown.with_choices(lines.iter().map(choice));
    }
    html! {
        @if may_decide { p { "Select rows, then retry them or give them up." } }
        div.wide-table tabindex="0" role="group" aria-label=(TITLE) { (shown.markup("The partner's answers name no single row.")) }
        @if let Some(note) = table.note_on_values(why_unread) { p.faint { (note) } }
    }
}

/// The key alone may be an internal id, so a confirmation also has the row's first values.
fn recognizable_name(line: &ProblemLine) -> String {
    let first: Vec<_> =
        line.values.iter().filter(|value| !value.is_empty()).take(2).map(|value| bounded(value, 40)).collect();
    if first.is_empty() { line.name.clone() } else { format!("{} ({})", line.name, first.join(", ")) }
}

fn name(visit: &Visit<'_>, destination: Uuid, line: &ProblemLine) -> Cell {
    line.id.map_or_else(
        || Cell::text(&line.name),
        |id| Cell::link(&line.name, &row_link(visit, DestinationId(destination), id, &line.key)),
    )
}

fn amount(line: &ProblemLine) -> Cell {
    let text = line.amount.as_ref().map(|(amount, currency)| money(amount, currency)).unwrap_or_default();
    Cell::figure(&text)
}

fn reason(line: &ProblemLine) -> Cell {
    let markup = html! {
        @if !line.meaning.is_empty() { b { (line.meaning) } " " span.faint { "(" (line.code) ")" } }
        @if !line.reason.is_empty() { p { (line.reason) } }
        small { (sentence(&line.status)) }
        @if line.is_duplicate && line.can_retry { p.note.warn {
            "Not preselected, because the partner may already have processed it. Ask them before you retry it."
        } }
    };
    Cell::new("", markup)
}

pub(super) fn retry(title: &str, known: serde_json::Value) -> Form {
    Form::new::<Retry>(title, known)
        .means("Correct the data first. A retry sends the values that your database has then.")
        .reason()
}

pub(super) fn give_up(title: &str, known: serde_json::Value) -> Form {
    Form::new::<GiveUp>(title, known).means("What you give up is written off, and is not sent again.").reason()
}

/// The buttons for the selected rows. They must be outside the parts of the page that refresh themselves.
pub(super) fn bar(visit: &Visit<'_>, job: Uuid) -> Markup {
    let forms = [retry("Retry selected", json!({ "job": job })), give_up("Give up selected", json!({ "job": job }))];
    selection::bar(
        visit,
        "Selected rows",
        forms.into_iter().map(|form| BulkAction { form, field: "row_ids" }).collect(),
    )
}
