//! The page of one row, and the rows that a search of jobs also finds.

use maud::{Markup, html};
use serde_json::json;
use uuid::Uuid;
use waybill_api::requests::problem_rows::ReadRowValues;
use waybill_api::requests::rows::{FindRow, FoundRows};
use waybill_operations::rows::{FoundRow, NextStep, RowValues, StoryEntry, StoryKind};
use waybill_operations::titles::DEFAULT_QUERY;
use waybill_operations::{Message, OperationError, command_line, row_words, words};
use waybill_rules::answers::AnswerResult;
use waybill_rules::ids::DestinationId;
use waybill_store::rows::owed::RowStanding;

use super::problem_rows;
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::text::{prose, time};
use crate::widgets::{audited, card};

/// A search that finds only rows which were never in a file is refused, with those rows as a detail.
async fn find(visit: &Visit<'_>, request: FindRow) -> Result<Vec<FoundRow>> {
    match visit.ask(request).await {
        Ok(found) => {
            let FoundRows { rows, unsent_rows } = found.about;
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
    let key = visit.parameters.iter().filter(|(name, _)| name == "key").map(|(_, word)| word.clone()).collect();
    let request = FindRow {
        key,
        id: Some(id.parse().map_err(|_| no_row())?),
        destination: visit.parameter("destination"),
        ..FindRow::default()
    };
    let row = find(visit, request).await?.pop().ok_or_else(no_row)?;
    let job =
        row.story.iter().rev().find_map(|entry| entry.job).filter(|_| visit.may::<ReadRowValues>() && !row.is_retired);
    let values = match job {
        Some(job) => Some(audited(visit, "values", Box::pin(values(visit, &row, job))).await),
        None => None,
    };
    let title = name(&row);
    let body = html! {
        div.stack data-reloads {
            div.opening {
                h1 { a.plain href=(visit.destination_link(row.destination)) { (row.destination_name) } ", " (title) " " (badge(&row)) }
                @if let Some(amount) = &row.amount { p.figure { b { (amount) } } }
            }
            section.card.verdict.(state(&row).0) aria-label="What happened" {
                p.headline { (prose(visit, &row.sentence)) }
                @if let Some(reason) = latest_reason(&row) { p { (reason) } }
                @if let Some(step) = &row.next_step { (next_step(visit, &row, step)) }
            }
            div.columns.wide-first {
                (card("History", &html! { ol.timeline { @for entry in &row.story { (told(visit, entry)) } } }))
                @if let Some(values) = &values { div.details { (card("Today's values", values)) } }
            }
        }
    };
    Ok(Page::new(format!("{}, {title}", row.destination_name), body))
}

fn name(row: &FoundRow) -> String {
    let query = if row.query == DEFAULT_QUERY { String::new() } else { format!(" (query: {})", row.query) };
    if row.name.is_empty() { format!("a row{query}") } else { format!("{}{query}", row.name.replace('=', " ")) }
}

/// The colour class and the label of the row's state.
fn state(row: &FoundRow) -> (&'static str, &'static str) {
    let verdict = row.history.iter().rev().find(|event| event.job.is_some()).and_then(|event| event.verdict);
    let is_returned = row.story.iter().rfind(|entry| matches!(entry.kind, StoryKind::Refusal | StoryKind::Return));
    match row.standing.unwrap_or(RowStanding::NotOnRecord) {
        _ if row.arrived_twice => ("bad", "delivered twice"),
        _ if row.history.iter().any(|event| event.unmatched.is_some()) => ("warn", "needs a decision"),
        RowStanding::Delivered if verdict == Some(AnswerResult::Accepted) => ("good", "accepted"),
        RowStanding::Delivered => ("good", "delivered"),
        RowStanding::Refused if is_returned.is_some_and(|entry| entry.kind == StoryKind::Return) => ("bad", "returned"),
        RowStanding::Refused => ("bad", "refused"),
        RowStanding::WrittenOff if row.history.iter().any(|event| event.job.is_some()) => ("idle", "written off"),
        RowStanding::NotOnRecord => ("idle", "not sent"),
        standing @ (RowStanding::InDoubt | RowStanding::Owed) => ("warn", row_words::standing(standing)),
        standing @ (RowStanding::OnItsWay | RowStanding::WrittenOff) => ("idle", row_words::standing(standing)),
    }
}

/// Why the partner or the builder has rejected the row, unless it has been put into a file again since.
fn latest_reason(row: &FoundRow) -> Option<String> {
    row.story.iter().rev().take_while(|entry| entry.kind != StoryKind::File).find_map(StoryEntry::details)
}

fn badge(row: &FoundRow) -> Markup {
    let (tone, word) = state(row);
    html! { span.badge.(tone) { (words::sentence(word).trim_end_matches('.')) } }
}

fn next_step(visit: &Visit<'_>, row: &FoundRow, step: &NextStep) -> Markup {
    let known = || json!({ "job": step.job, "row_ids": [row.id] });
    html! { div.advice {
        p { (step.advice) }
        div.buttons {
            @if step.can_retry { (problem_rows::retry("Retry this row", known()).about(&name(row)).button(visit)) }
            @if step.can_give_up { (problem_rows::give_up("Give up this row", known()).about(&name(row)).button(visit)) }
            @if let Some(answer) = step.answer { a.button href=(visit.link(&format!("/answers/{answer}"), &[])) { "Open the answer" } }
            @else if let Some(job) = step.job { a.button href=(visit.job_link(job)) { "Open the job" } }
            @else { a.button href=(visit.tab_link(row.destination, "rows")) { "Open the ledger" } }
        }
    } }
}

fn told(visit: &Visit<'_>, entry: &StoryEntry) -> Markup {
    html! { li.person[entry.kind == StoryKind::Decision] {
        small { (time(visit, entry.at)) }
        (entry.sentence)
        @if let Some(answer) = entry.answer { " " a href=(visit.link(&format!("/answers/{answer}"), &[])) { "Open the answer" } }
        @else if let Some(job) = entry.job.filter(|_| entry.kind == StoryKind::File) { " " a href=(visit.job_link(job)) { "Open the job" } }
        @if let Some(details) = entry.details() { p { b { (details) } } }
    } }
}

async fn values(visit: &Visit<'_>, row: &FoundRow, job: Uuid) -> Result<Markup> {
    let request = ReadRowValues {
        destination: row.destination.to_string(),
        job: job.to_string(),
        row_ids: vec![row.id],
        within_seconds: Some(problem_rows::WAIT_SECONDS),
    };
    let found = visit.ask(request).await?.values;
    let own = found.iter().find_map(|RowValues { columns, rows, .. }| Some(columns.iter().zip(rows.get(&row.id)?)));
    Ok(html! { @if let Some(values) = own {
        dl { @for (column, value) in values { dt { (column) } dd { (value) } } }
        small { "They come from your database, and may differ from what was sent." }
    } @else { p.faint { "The query no longer returns this row." } } })
}

pub(super) struct Search {
    pub cards: Markup,
    pub has_rows: bool,
    /// What can be found, if no row was.
    pub why_none: Option<String>,
    /// Each read of a partner's reason is recorded in the audit log, so a page that shows one must not refresh itself.
    pub has_reasons: bool,
}

/// The rows that a search of jobs may mean. The values of a key with several columns are separated by blanks or commas.
pub(super) async fn search(visit: &Visit<'_>, text: &str) -> Result<Search> {
    let whole = vec![text.trim_matches('"').to_owned()];
    let parts: Vec<_> = text.split([' ', ',']).filter(|part| !part.is_empty()).map(str::to_owned).collect();
    let (mut found, mut why_none) = (Vec::<(FoundRow, Vec<String>)>::new(), None);
    // People also type what the row is before its number, as in "order 4711".
    let last = parts.last().filter(|_| parts.len() == 2 && !text.contains(':')).map(|word| vec![word.clone()]);
    let keys = [(!text.is_empty()).then_some(whole), (parts.len() > 1).then_some(parts), last];
    for (place, key) in keys.into_iter().enumerate() {
        let Some(key) = key.filter(|_| place < 2 || found.is_empty()) else { continue };
        match find(visit, FindRow { key: key.clone(), ..FindRow::default() }).await {
            Ok(mut rows) => {
                rows.retain(|row| found.iter().all(|(known, _)| known.id != row.id));
                found.extend(rows.into_iter().map(|row| (row, key.clone())));
            }
            Err(OperationError::Refused(refusal)) if refusal.code == "NoSuchRow" => {
                why_none.get_or_insert_with(|| command_line::message(&refusal.message));
            }
            Err(OperationError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let summary = |(row, key): &(FoundRow, Vec<String>)| {
        let page = problem_rows::row_link(visit, DestinationId(row.destination), row.id, key);
        html! { section.card.verdict.(state(row).0) {
            h2 { a href=(page) { (row.destination_name) ", " (name(row)) } " " (badge(row)) @if let Some(amount) = &row.amount { " " span.amount { (amount) } } }
            p { (prose(visit, &row.sentence)) @if let Some(reason) = latest_reason(row) { " " (reason) } }
            p { a.button href=(page) { "Open the row" } }
        } }
    };
    Ok(Search {
        cards: html! { @for one in &found { (summary(one)) } },
        has_rows: !found.is_empty(),
        why_none: why_none.filter(|_| found.is_empty()),
        has_reasons: found.iter().any(|(row, _)| row.jobs_with_content().next().is_some()),
    })
}
