//! The page of one row.

use maud::{Html, html};
use serde_json::json;
use waybill_api::requests::row_lists::ReadRowValues;
use waybill_api::requests::rows::{FindRow, FoundRows};
use waybill_operations::rows::{
    CurrentValues, FoundRow, NextStep, RESTRICTED_VALUES, RowOutcome, StoryEntry, StoryKind,
};
use waybill_operations::text::titles::DEFAULT_QUERY;
use waybill_operations::text::words::bounded;
use waybill_operations::{Message, OperationError};

use super::row_table;
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::card;
use crate::widgets::text::{prose, refusal, time};

/// A search that finds only rows which were never in a file is refused, with those rows as a detail.
async fn find(visit: &Visit<'_>, request: FindRow) -> Result<Vec<FoundRow>> {
    match visit.ask(request).await {
        Ok(found) => {
            let FoundRows { rows, unsent_rows, .. } = found.about;
            Ok([rows, unsent_rows].concat())
        }
        Err(OperationError::Refused(mut refusal)) => match refusal.details.remove("unsent_rows") {
            Some(rows) => Ok(serde_json::from_value(rows)?),
            None => Err(OperationError::Refused(refusal)),
        },
        Err(error) => Err(error),
    }
}

pub(super) async fn page(visit: &Visit<'_>, id: &str) -> Result<Page> {
    let no_row = || OperationError::not_found("NoSuchRow", Message::new("There is no row at this address."));
    let key: Vec<_> = visit.parameters.iter().filter(|(name, _)| name == "key").map(|(_, word)| word.clone()).collect();
    let request = FindRow {
        key: key.clone(),
        id: Some(id.parse().map_err(|_| no_row())?),
        destination: visit.parameter("destination"),
        ..FindRow::default()
    };
    let row = find(visit, request).await?.pop().ok_or_else(no_row)?;
    let values =
        if visit.may::<ReadRowValues>() && !row.is_retired { Some(values(visit, &row, &key).await) } else { None };
    let known = values.iter().flatten().flat_map(|found| &found.values);
    let payee =
        known.filter_map(|from| from.name_of(row.id)).find(|name| !name.is_empty()).map(|name| bounded(name, 100));
    let (outcome, key) = (row.outcome(), name(&row));
    let title = payee.clone().unwrap_or_else(|| key.clone());
    let body = html! {
        div.stack data-reloads {
            div.opening {
                h1 { (title) " " (row_table::badge(row_table::tone(outcome), outcome.in_words())) }
                p.figure {
                    @if let Some(amount) = &row.amount { b { (amount) } " " }
                    span.faint {
                        "for " a href=(visit.destination_link(row.destination)) { (row.destination_name) }
                        @if payee.is_some() && !row.name.is_empty() { " · " (key) }
                    }
                }
            }
            section.card.verdict.(row_table::tone(outcome)) aria-label="What happened" {
                p.headline { (headline(outcome)) }
                @if row.is_retired || matches!(outcome, RowOutcome::NeedsDecision | RowOutcome::Unconfirmed | RowOutcome::NotSent) { p { (prose(visit, &row.sentence)) } }
                @if let Some(reason) = latest_reason(&row) { p { (reason) } }
                @if let Some(step) = &row.next_step { (next_step(visit, &row, step, &title)) }
            }
            div.columns.wide-first {
                (card("History", &html! { ol.timeline { @for entry in &row.story { (told(visit, entry)) } } }))
                @if let Some(values) = values { (values_card(visit, &row, values)) }
            }
        }
    };
    Ok(Page::new(format!("{}, {title}", row.destination_name), body))
}

fn name(row: &FoundRow) -> String {
    let query = if row.query == DEFAULT_QUERY { String::new() } else { format!(" (query: {})", row.query) };
    if row.name.is_empty() { format!("a row{query}") } else { format!("{}{query}", row.name.replace('=', " ")) }
}

const fn headline(outcome: RowOutcome) -> &'static str {
    match outcome {
        RowOutcome::Accepted => "The partner accepted it.",
        RowOutcome::Delivered | RowOutcome::Pending => "It was delivered.",
        RowOutcome::DeliveredTwice => "It was unintentionally delivered twice. Tell the partner.",
        RowOutcome::Refused => "The partner refused it.",
        RowOutcome::Returned => "The partner returned it.",
        RowOutcome::NeedsDecision => "An answer that may be about it needs a decision.",
        RowOutcome::Owed => "It is still owed to the partner.",
        RowOutcome::OnItsWay => "It is in a file that has not arrived yet.",
        RowOutcome::Unconfirmed => "It is not known whether the partner has it.",
        RowOutcome::WrittenOff => "A person has skipped it or written it off, so it is not sent.",
        RowOutcome::NotSent => "It has not been sent.",
    }
}

/// Why the partner or the builder has rejected the row, unless it has been put into a file again since.
fn latest_reason(row: &FoundRow) -> Option<String> {
    row.story.iter().rev().take_while(|entry| entry.kind != StoryKind::File).find_map(StoryEntry::details)
}

fn next_step(visit: &Visit<'_>, row: &FoundRow, step: &NextStep, title: &str) -> Html {
    let known = || json!({ "job": step.job, "row_ids": [row.id] });
    html! { div.advice {
        p { (step.advice) }
        div.buttons {
            @if step.can_retry { (row_table::retry("Retry this row", known()).about(title).button(visit)) }
            @if step.can_give_up { (row_table::give_up("Give up this row", known()).about(title).button(visit)) }
            @if let Some(answer) = step.answer { a.button href=(visit.link(&format!("/answers/{answer}"), &[])) { "Open the answer" } }
            @else if let Some(job) = step.job { a.button href=(visit.job_link(job)) { "Open the job" } }
            @else { a.button href=(visit.tab_link(row.destination, "rows")) { "Open the ledger" } }
        }
    } }
}

fn told(visit: &Visit<'_>, entry: &StoryEntry) -> Html {
    html! { li.person[entry.kind == StoryKind::Decision] {
        small { (time(visit, entry.at)) }
        (entry.sentence)
        @if let Some(answer) = entry.answer { " " a href=(visit.link(&format!("/answers/{answer}"), &[])) { "Open the answer" } }
        @else if let Some(job) = entry.job.filter(|_| entry.kind == StoryKind::File) { " " a href=(visit.job_link(job)) { "Open the job" } }
        @if let Some(details) = entry.details() { p { b { (details) } } }
    } }
}

async fn values(visit: &Visit<'_>, row: &FoundRow, words: &[String]) -> Result<CurrentValues> {
    let request = ReadRowValues {
        destination: row.destination.to_string(),
        job: None,
        row_ids: vec![row.id],
        search: Some(words.join(" ")).filter(|text| !text.is_empty()),
        within_seconds: Some(row_table::WAIT_SECONDS),
    };
    visit.ask(request).await
}

fn values_card(visit: &Visit<'_>, row: &FoundRow, values: Result<CurrentValues>) -> Html {
    let body = values.map(|found| {
        let own = found.values.iter().find_map(|from| Some(from.columns.iter().zip(from.rows.get(&row.id)?)));
        html! {
            @if let Some(values) = own {
                dl { @for (column, value) in values { dt { (column) } dd { (value) } } }
                small { "They come from your database, and may differ from what was sent. " }
            } @else if !found.is_restricted { p.faint { "The query no longer returns this row." } }
            @if found.is_restricted { small { (RESTRICTED_VALUES) } }
        }
    });
    html! { div.details { (card("Today's values", &body.unwrap_or_else(|error| refusal(visit, error)))) } }
}
