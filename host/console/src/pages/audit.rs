//! The page of the audit log. It opens on people's decisions, and can also list who requested what.

use std::time::Duration;

use maud::{Html, html};
use waybill_api::ENDPOINTS;
use waybill_api::requests::audit::ExportAudit;
use waybill_api::requests::fields::Limit;
use waybill_operations::rows::RowFilter;
use waybill_operations::text::times;
use waybill_operations::text::words::{counted, sentence};
use waybill_operations::{OperationError, audit};
use waybill_rules::verbs::Rows;
use waybill_store::audit::{AuditEntry, DecisionClass};
use waybill_store::piece_content::MASK;

use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::table::{Cell, Table, name, pager};
use crate::widgets::text::{number, refusal, spaced};

/// The filter's choice that lists every request, with views and sign-ins.
const ALL_REQUESTS: &str = "all";
const OFFERED_MONTHS: usize = 36;

/// The actions that hosts record, and that are no requests of the API.
const OTHER_ACTIONS: [&str; 7] = [
    "access.sign_in",
    "access.sign_out",
    "bundle.refuse",
    "destination.register",
    "destination.change",
    "destination.serve_other_version",
    "destination.withdraw",
];

pub(super) async fn page(visit: &Visit<'_>) -> Result<Page> {
    let zone = &visit.preferences.zone;
    let chosen = visit.parameter("action").unwrap_or_else(|| audit::DECISIONS.to_owned());
    let wanted = ExportAudit {
        target: visit.parameter("q"),
        actor: visit.parameter("actor"),
        action: Some(chosen.clone()).filter(|action| action != ALL_REQUESTS),
        on: visit.parameter("on"),
        since: visit.parameter("since"),
        before: visit.parameter("before"),
        time_zone: Some(zone.name().to_owned()),
    };
    if visit.parameter("format").is_some() {
        let csv = audit::as_csv(&visit.ask(wanted).await?.items, zone);
        return Ok(Page { csv: Some(csv), ..Page::new("audit", html! {}) });
    }
    let cursor = visit.parameter("cursor").and_then(|cursor| cursor.parse().ok());
    let kinds = audit::decisions_named(&chosen);
    let results = match visit.ask(wanted.page(Limit::default(), cursor)).await {
        Ok(page) => html! {
            @let is_masked = page.items.iter().flat_map(|one| one.sums.iter()).any(|sum| sum.amount == MASK);
            @let is_all_of_one_kind = cursor.is_none() && page.next.is_none() && kinds.as_ref().is_some_and(|all| all.len() == 1);
            @if let Some(understood) = &page.understood { p.faint { (understood) } }
            @if is_all_of_one_kind && !is_masked { (total(&page.items)) }
            div.card {
                @if kinds.is_some() { (decisions(visit, &page.items).markup("No such decision is recorded.")) }
                @else { (requests(visit, &page.items).markup("No such request is recorded.")) }
                @if is_masked && kinds.is_some() { small { "You need the downloader role to see the amounts of pieces and of decisions about rows." } }
            }
            (pager(visit, page.next.as_deref()))
        },
        Err(OperationError::Refused(refused)) if refused.code == "Invalid" => {
            refusal(visit, OperationError::Refused(refused))
        }
        Err(error) => return Err(error),
    };
    let body = html! { h1 { "Audit" } (filters(visit, &chosen)) div #audit.stack data-live { (results) } };
    Ok(Page::new("Audit", body).live(5))
}

/// The actions that requests are recorded under, in the order of their words.
fn recorded_actions() -> Vec<&'static str> {
    let recorded = ENDPOINTS.iter().map(|endpoint| endpoint.route).filter(|route| route.writes() || route.audited);
    let mut actions: Vec<_> = recorded.map(|route| route.name).chain(OTHER_ACTIONS).collect();
    actions.sort_by_cached_key(|action| action_in_words(action));
    actions
}

fn filters(visit: &Visit<'_>, chosen: &str) -> Html {
    let (actions, on) = (recorded_actions(), visit.parameter("on"));
    let is_offered = chosen == ALL_REQUESTS || actions.contains(&chosen) || audit::decisions_named(chosen).is_some();
    let mut months: Vec<_> =
        times::last_months(&visit.preferences.zone, waybill_telemetry::wall_clock()).take(OFFERED_MONTHS).collect();
    let other = on.as_ref().filter(|on| months.iter().all(|(month, _)| month != *on));
    months.extend(other.map(|on| (on.clone(), on.clone())));
    let option = |value: &str, words: &str| html! { option value=(value) selected[value == chosen] { (words) } };
    let field = |name: &str, label: &str, example: &str| {
        html! { label { (label) input name=(name) value=[visit.parameter(name)] placeholder=(example) autocapitalize="off"; } }
    };
    html! {
        form.filters role="search" aria-label="Filters" {
            label { "Show" select name="action" {
                (option(audit::DECISIONS, "All decisions"))
                (option(ALL_REQUESTS, "All requests, views and sign-ins"))
                optgroup label="Decisions" { @for one in DecisionClass::ALL { (option(one.as_str(), audit::names_of(one).1)) } }
                optgroup label="Requests" { @for action in actions.iter().copied().chain((!is_offered).then_some(chosen)) { (option(action, &action_in_words(action))) } }
            } }
            label { "Month" select name="on" {
                option value="" { "any" }
                @for (month, words) in &months { option value=(month) selected[on.as_ref() == Some(month)] { (words) } }
            } }
            (field("q", "About", "A key or partner"))
            (field("actor", "Who", "A person or token"))
            (field("since", "Since", "monday, 2h"))
            (field("before", "Before", "today, 2026-12-24"))
            input type="hidden" name="tenant" value=[visit.tenant];
            button { "Filter" }
        }
    }
}

fn total(entries: &[AuditEntry]) -> Html {
    let rows_of = |one: &AuditEntry| Some(Rows { sums: one.sums.0.clone(), ..Rows::counted(one.rows?.unsigned_abs()) });
    let all: Rows = entries.iter().filter_map(rows_of).sum();
    let uncounted = entries.iter().filter(|one| one.rows.is_none()).count() as u64;
    html! { @if !all.is_empty() { p.headline {
        "Total: " (audit::figures(all.count, &all.sums))
        @if uncounted > 0 { small { "This leaves out " (counted(uncounted, "decision")) " whose rows are not known." } }
    } } }
}

fn decisions(visit: &Visit<'_>, entries: &[AuditEntry]) -> Table {
    let row = |one: &AuditEntry| {
        let what = match one.decision {
            Some(DecisionClass::Other) | None => {
                sentence(&action_in_words(&one.action)).trim_end_matches('.').to_owned()
            }
            Some(decision) => audit::names_of(decision).0.to_owned(),
        };
        let unknown = audit::rows_without_amount(one).filter(|rows| *rows > 0 && !one.sums.is_empty());
        let amounts = audit::amounts(&one.sums);
        [
            Cell::time(visit, one.recorded_at),
            actor(one),
            Cell::text(&what),
            target(visit, one),
            Cell::name(one.partner.as_deref().unwrap_or_default()),
            rows(visit, one),
            Cell::figure(&unknown.map_or(amounts.clone(), |rows| format!("{amounts} + {} unknown", number(rows)))),
            reason(one),
        ]
    };
    Table::new(["When", "Who", "Decision", "About", "Partner", "Rows", "Amount", "Reason"], entries.iter().map(row))
}

fn requests(visit: &Visit<'_>, entries: &[AuditEntry]) -> Table {
    let row = |one: &AuditEntry| {
        [
            Cell::time(visit, one.recorded_at),
            actor(one),
            action(&one.action),
            target(visit, one),
            Cell::name(one.partner.as_deref().unwrap_or_default()),
            reason(one),
            outcome(one.outcome.as_deref()),
        ]
    };
    Table::new(["When", "Who", "Request", "About", "Partner", "Reason", "Answer"], entries.iter().map(row))
}

fn actor(entry: &AuditEntry) -> Cell {
    Cell::new(&entry.actor, name(&entry.actor, &html! { span title=(entry.origin) { (entry.actor) } }))
}

fn reason(entry: &AuditEntry) -> Cell {
    let reason = entry.reason.as_deref().unwrap_or_default();
    Cell::new(
        reason,
        html! { (reason) @for (label, words) in audit::statements(entry) { small { (label) ": " (words) } } },
    )
}

/// The count of a write-off leads to its destination's write-offs of that moment. The ledger does not link a row that was
/// in no delivered file to the job at which it was written off, and its time differs a little from that of the entry.
fn rows(visit: &Visit<'_>, entry: &AuditEntry) -> Cell {
    let count = entry.rows.map(i64::unsigned_abs);
    match (entry.decision, entry.tenant, &entry.destination_name) {
        (Some(DecisionClass::WriteOff), Some(tenant), Some(destination)) if count.is_some() => {
            let (at, margin) = (entry.recorded_at.0, Duration::from_secs(5));
            let [since, before] = [at - margin, at + margin].map(|time| visit.preferences.zone.rfc_3339(time));
            let search = RowFilter::default().with("destination", destination).with("state", "written-off");
            let to = visit.within(tenant).rows_link(&search.with("since", &since).with("before", &before).to_string());
            Cell::new("", html! { a href=(to) { (counted(count.unwrap_or_default(), "row")) } })
        }
        _ => Cell::text(&count.map_or_default(|count| counted(count, "row"))),
    }
}

pub(super) fn action(name: &str) -> Cell {
    Cell::new(name, html! { span.name title=(name) { (action_in_words(name)) } })
}

fn action_in_words(name: &str) -> String {
    match name.split_once('.').unwrap_or(("", name)) {
        ("action", verb) => verb.replace('_', " "),
        ("job", "give_up") => "give up the delivery".to_owned(),
        ("job", "reconcile") => "settle the outcome".to_owned(),
        ("job", "look") => "check the partner's server".to_owned(),
        ("job", "replace") => "retry the delivery".to_owned(),
        ("job", "resend") => "resend the file".to_owned(),
        ("job", "download") => "download the kept file".to_owned(),
        ("job", "preview") => "preview the kept file".to_owned(),
        ("job", "remove_file") => "remove the kept file".to_owned(),
        ("job", "refused_rows") => "see the refused rows".to_owned(),
        ("answer", "hand_in") => "upload an answer".to_owned(),
        ("row", "find") => "see why a row was refused".to_owned(),
        ("row", "values") => "see the values of rows".to_owned(),
        ("row", "owed") => "see the owed rows".to_owned(),
        ("row", "release") => "send rows again".to_owned(),
        ("row", "decide") => "send or write off missed rows".to_owned(),
        ("row", "confirm") => "confirm the ledger".to_owned(),
        ("answer", "tie") => "match an answer".to_owned(),
        ("destination", "pause") => "disable destination".to_owned(),
        (_, verb) if verb.contains('_') => verb.replace('_', " "),
        (subject, verb) => format!("{verb} {subject}"),
    }
}

pub(super) fn outcome(code: Option<&str>) -> Cell {
    let code = code.unwrap_or("NotRecordedYet");
    Cell::new(
        code,
        html! { @if code == "Reconciled" { "settled" } @else if code == "Due" { "requested" } @else { (spaced(code)) } },
    )
}

fn target(visit: &Visit<'_>, entry: &AuditEntry) -> Cell {
    let Some((name, tenant)) = entry.target_name.as_ref().zip(entry.tenant) else {
        return Cell::name(if ["none", "all"].contains(&entry.target.as_str()) { "" } else { &entry.target });
    };
    let path = entry.job.map_or_else(|| format!("/partners/{}", entry.target), |job| format!("/jobs/{job}"));
    Cell::link(name, &visit.within(tenant).link(&path, &[]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_requests_have_the_same_words_in_the_filter() {
        let words: Vec<_> = recorded_actions().into_iter().map(action_in_words).collect();
        let repeated: Vec<_> = words.windows(2).filter(|pair| pair[0] == pair[1]).collect();
        assert!(repeated.is_empty(), "{repeated:?}");
    }
}
