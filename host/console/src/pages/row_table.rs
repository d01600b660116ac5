//! The table in which rows are listed everywhere, and the forms that decide about them.

use maud::{Html, html};
use serde_json::{Value, json};
use uuid::Uuid;
use waybill_api::requests::attention::DismissJobs;
use waybill_api::requests::row_lists::ReadRowValues;
use waybill_api::verbs::{GiveUp, Retry};
use waybill_operations::Refusal;
use waybill_operations::actions::command_line;
use waybill_operations::rows::{
    CurrentValues, ListedRow, MOST_SELECTED, RowFilter, RowList, RowOutcome, RowsTable, TableLine,
};
use waybill_operations::text::row_words::{money, why_owed};
use waybill_operations::text::words::{bounded, counted, sentence};
use waybill_rules::access::AccessRole;
use waybill_store::answers::read::RefusalDecision;

use crate::visit::Visit;
use crate::widgets::days::called;
use crate::widgets::form::Form;
use crate::widgets::selection::{self, BulkAction};
use crate::widgets::table::{Cell, Choice, Table};
use crate::widgets::text::{number, time};

/// A page waits this long for values from the source. A download waits as long as the API allows.
pub(super) const WAIT_SECONDS: u8 = 5;

/// Joins the rows of a list with their values. The table is still useful if those cannot be read.
pub(super) async fn with_values(
    visit: &Visit<'_>,
    list: &RowList,
    filter: &RowFilter,
    seconds: Option<u8>,
) -> RowsTable {
    let mut current = CurrentValues::default();
    let requests = ReadRowValues::missing_in(&list.items, &list.values, filter.text().as_deref(), seconds);
    let may_read = visit.may::<ReadRowValues>();
    for request in requests.into_iter().filter(|_| may_read) {
        current.extend(visit.ask(request).await.map_err(|error| command_line::message(&Refusal::from(error).message)));
    }
    let table = RowsTable::of(list.items.clone(), &list.values, &current);
    let needs_role = "You need the downloader role to see their keys, amounts and reasons.";
    RowsTable { note: if may_read { table.note } else { Some(needs_role.to_owned()) }, ..table }
}

/// The count and the sums of all that a search finds.
pub(super) fn totals(list: &RowList) -> Html {
    let has_several_queries =
        list.sums.iter().any(|one| list.sums.first().is_some_and(|first| first.query != one.query));
    let sums = list.sums.iter().map(|one| {
        let query = if has_several_queries { format!(" from {}", one.query) } else { String::new() };
        money(&one.amount, &bounded(&one.currency, 20)) + &query
    });
    let unsummed = list.count.saturating_sub(list.sums.iter().map(|one| one.rows).sum());
    html! { p.list-total {
        b { (counted(list.count, "row")) }
        @if let Some(sums) = sums.reduce(|all, next| format!("{all} + {next}")) {
            " " span.faint { "for" } " " b { (sums) }
            @if unsummed > 0 { small { "The sum leaves out " (counted(unsummed, "row")) " whose amount is not recorded or not shown." } }
        }
    } }
}

/// The counts by reason. Each is a link that lists only those rows, or all again.
pub(super) fn reasons(visit: &Visit<'_>, list: &RowList, filter: &RowFilter) -> Html {
    let chosen = filter.get("reason");
    html! { @if list.reasons.len() > 1 || chosen.is_some() { nav.chips aria-label="Reasons" {
        a href=(visit.rows_link(&filter.with("reason", "").to_string())) aria-current=[chosen.is_none().then_some("true")] { "All reasons" }
        @for one in &list.reasons {
            a href=(visit.rows_link(&filter.with("reason", &one.reason).to_string())) aria-current=[chosen.filter(|typed| typed.eq_ignore_ascii_case(&one.reason)).map(|_| "true")] {
                b { (number(one.rows)) } " "
                @if one.meaning.is_empty() { (bounded(&one.reason, 60)) } @else { (one.meaning.trim_end_matches('.')) " (" (one.reason) ")" }
            }
        }
    } } }
}

/// With `can_select`, the page must also have the [`bar`].
pub(super) fn markup(
    visit: &Visit<'_>,
    list: &RowList,
    table: &RowsTable,
    filter: &RowFilter,
    can_select: bool,
) -> Html {
    let lines = &table.lines;
    let any = |has: fn(&ListedRow) -> bool| lines.iter().any(|line| has(&line.row));
    let may_decide = (visit.may::<Retry>() || visit.may::<DismissJobs>()) && any(|row| row.can_give_up);
    let has_both_origins =
        [true, false].into_iter().all(|one| lines.iter().any(|line| line.has_current_values == Some(one)));
    // The first of the query's columns names the row, so it stands beside the key.
    let headers = [
        ("Row", true),
        (table.columns.first().map_or("", String::as_str), !table.columns.is_empty()),
        ("Amount", any(|row| row.amount.is_some())),
        ("Status", true),
        ("Reason", any(|row| !(row.code.is_empty() && row.reason.is_empty()))),
        ("Decide", may_decide),
        ("Date", true),
        ("Delivery", list.job.is_none() || list.jobs.len() > 1),
        ("Values", has_both_origins),
    ];
    let cells = |line: &TableLine| {
        let row = &line.row;
        let own = [
            name(visit, row, filter),
            Cell::text(line.values.first().map_or("", String::as_str)),
            Cell::figure(&row.amount.as_ref().map_or_default(|amount| money(amount, &row.currency))),
            status(visit, row),
            reason(row),
            decisions(visit, line),
            Cell::recent(visit, row.at),
            delivery(visit, list, row),
            Cell::text(line.origin_of_values()),
        ];
        let own = own.into_iter().zip(headers).filter(|(_, (_, is_shown))| *is_shown).map(|(cell, _)| cell);
        own.chain(line.values.iter().skip(1).map(|value| Cell::text(value))).collect()
    };
    let names = headers.iter().filter(|(_, is_shown)| *is_shown).map(|(name, _)| (*name).to_owned());
    let names = names.chain(table.columns.iter().skip(1).cloned()).collect();
    let mut shown = Table::with_columns(names, lines.iter().map(cells).collect());
    let can_select = can_select && may_decide;
    if can_select {
        shown = shown.with_choices(lines.iter().map(|line| {
            let (job, id) = line.row.job.zip(line.row.id).filter(|_| line.row.can_give_up)?;
            Some(Choice { id: format!("{job}_{id}"), name: recognizable_name(line), is_apart: line.row.is_duplicate })
        }));
    }
    let is_within_limit = list.selectable <= MOST_SELECTED as u64;
    html! {
        @if can_select && !is_within_limit { p.faint { "A selection has at most 10,000 rows, so Select all takes only this page. Narrow the search to take more." } }
        div.wide-table.row-list tabindex="0" role="group" aria-label="Rows" data-search=(filter) data-found=[is_within_limit.then_some(list.selectable)] {
            (shown.markup("No rows match."))
        }
        @if let Some(note) = table.note.as_ref().filter(|_| !lines.is_empty()) { p.faint { (note) } }
    }
}

/// The key alone may be an internal id, so a confirmation also has the row's first values.
fn recognizable_name(line: &TableLine) -> String {
    let first: Vec<_> =
        line.values.iter().filter(|value| !value.is_empty()).take(2).map(|value| bounded(value, 40)).collect();
    let name = line.row.shown_name();
    if first.is_empty() { name.to_owned() } else { format!("{name} ({})", first.join(", ")) }
}

/// The row's page shows the words in its address only if they really match the row.
fn name(visit: &Visit<'_>, row: &ListedRow, filter: &RowFilter) -> Cell {
    let Some(id) = row.id else { return Cell::text(row.shown_name()) };
    let (destination, words) =
        (row.destination.to_string(), if row.key.is_empty() { &Vec::from_iter(filter.text()) } else { &row.key });
    let parameters = words.iter().map(|word| ("key", word.as_str())).chain([("destination", destination.as_str())]);
    let text = if row.name.is_empty() { "Open the row" } else { &row.name };
    Cell::link(text, &visit.link(&format!("/rows/{id}"), &parameters.collect::<Vec<_>>()))
}

pub(super) const fn tone(outcome: RowOutcome) -> &'static str {
    match outcome {
        RowOutcome::Accepted | RowOutcome::Delivered => "good",
        RowOutcome::DeliveredTwice | RowOutcome::Refused | RowOutcome::Returned => "bad",
        RowOutcome::NeedsDecision | RowOutcome::Owed | RowOutcome::Unconfirmed => "warn",
        RowOutcome::Pending | RowOutcome::OnItsWay | RowOutcome::WrittenOff | RowOutcome::NotSent => "idle",
    }
}

pub(super) fn badge(tone: &str, words: &str) -> Html {
    html! { span.badge.(tone) { (sentence(words).trim_end_matches('.')) } }
}

fn status(visit: &Visit<'_>, row: &ListedRow) -> Cell {
    let (outcome, is_doubted) = (row.outcome.in_words(), row.outcome == RowOutcome::NeedsDecision);
    let (tone, words) = match row.decision {
        Some(RefusalDecision::Retried) if !is_doubted => ("idle", format!("{outcome}, retried")),
        Some(RefusalDecision::WrittenOff) if !is_doubted => ("idle", format!("{outcome}, written off")),
        Some(RefusalDecision::Delivered) if !is_doubted => ("idle", format!("{outcome}, but delivered before")),
        Some(RefusalDecision::Disputed) if !is_doubted => ("idle", format!("{outcome}, but disputed")),
        _ => (tone(row.outcome), outcome.to_owned()),
    };
    let remarks = row.why_owed.map(why_owed).into_iter().chain(row.doubts.iter().map(String::as_str));
    let markup = html! {
        (badge(tone, &words))
        @for remark in remarks { small { (sentence(remark)) } }
        @if let Some(decision) = &row.write_off { small { (decision.by) ", " (time(visit, decision.at)) ": “" (bounded(&decision.reason, 200)) "”" } }
    };
    Cell::new("", markup)
}

fn reason(row: &ListedRow) -> Cell {
    let markup = html! {
        @if row.meaning.is_empty() { @if !row.code.is_empty() { b { (bounded(&row.code, 100)) } } }
        @else { b { (row.meaning) } " " span.faint { "(" (row.code) ")" } }
        @if !row.reason.is_empty() { p { (row.reason) } }
        @if row.is_duplicate && row.can_retry { p.note.warn {
            "The partner may already have processed it, so Select all leaves it out. Ask them before you retry it."
        } }
    };
    Cell::new("", markup)
}

fn decisions(visit: &Visit<'_>, line: &TableLine) -> Cell {
    let (row, about) = (&line.row, recognizable_name(line));
    let known = || json!({ "job": row.job, "row_ids": [row.id] });
    let forms = [row.can_retry.then(|| retry("Retry", known())), row.can_give_up.then(|| give_up("Give up", known()))];
    let forms: Vec<_> = forms.into_iter().flatten().filter(|form| form.is_allowed(visit)).collect();
    Cell::new(
        "",
        html! { @if !forms.is_empty() { div.buttons { @for form in forms { (form.about(&about).button(visit)) } } } },
    )
}

fn delivery(visit: &Visit<'_>, list: &RowList, row: &ListedRow) -> Cell {
    let destination = list.destinations.get(&row.destination).map_or("", String::as_str);
    match row.job.and_then(|job| list.jobs.get(&job)) {
        Some(job) => Cell::link(
            &format!("{destination}, {}", called(visit, &job.delivery_key, job.created_at)),
            &visit.job_link(job.id),
        ),
        None => Cell::link(destination, &visit.tab_link(row.destination, "rows")),
    }
}

pub(super) fn retry(title: &str, known: Value) -> Form {
    Form::new::<Retry>(title, known)
        .means("Correct the data first. A retry sends the values that your database has then.")
        .reason()
}

pub(super) fn give_up(title: &str, known: Value) -> Form {
    Form::new::<GiveUp>(title, known)
        .needing(AccessRole::Operator)
        .means("What you give up is written off, and is not sent again.")
        .reason()
}

/// The buttons for the selected rows. They must be outside the parts of the page that refresh themselves.
pub(super) fn bar(visit: &Visit<'_>) -> Html {
    // Each selected row names its own job.
    let known = || json!({ "job": Uuid::nil() });
    let forms = [retry("Retry selected", known()), give_up("Give up selected", known())];
    let actions = forms.into_iter().map(|form| BulkAction { form, field: "selected_rows" });
    selection::bar(visit, "Selected rows", actions.collect())
}
