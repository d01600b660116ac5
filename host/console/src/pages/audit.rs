//! The page of the audit log: who requested what, and with which outcome.

use maud::{Markup, html};
use waybill_api::ENDPOINTS;
use waybill_api::requests::audit::ExportAudit;
use waybill_api::requests::fields::Limit;
use waybill_operations::{OperationError, audit};
use waybill_store::audit::AuditEntry;

use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::table::{Cell, Table, name, pager};
use crate::widgets::text::{refusal, spaced};

/// The actions that hosts record, and that are no requests of the API.
const OTHER_ACTIONS: [&str; 6] = [
    "access.sign_in",
    "access.sign_out",
    "destination.register",
    "destination.change",
    "destination.serve_other_version",
    "destination.withdraw",
];

pub(super) async fn page(visit: &Visit<'_>) -> Result<Page> {
    let zone = &visit.preferences.zone;
    let wanted = ExportAudit {
        target: visit.parameter("q"),
        actor: visit.parameter("actor"),
        action: visit.parameter("action"),
        on: visit.parameter("on"),
        since: visit.parameter("since"),
        before: visit.parameter("before"),
        time_zone: Some(zone.name().to_owned()),
    };
    if visit.parameter("format").is_some() {
        let export = visit.ask(wanted).await?;
        let rows = export.items.iter().map(|entry| audit::row(entry, zone).map(|text| Cell::text(&text)));
        return Ok(Page::new("Audit", html! {}).with(Table::new(audit::COLUMNS, rows)));
    }
    let cursor = visit.parameter("cursor").and_then(|cursor| cursor.parse().ok());
    let results = match visit.ask(wanted.page(Limit::default(), cursor)).await {
        Ok(page) => html! {
            @if let Some(understood) = &page.understood { p.faint { (understood) } }
            div.card { (table(visit, &page.items).markup("No such request is recorded.")) }
            (pager(visit, page.next.as_deref()))
        },
        Err(OperationError::Refused(refused)) if refused.code == "Invalid" => {
            refusal(visit, OperationError::Refused(refused))
        }
        Err(error) => return Err(error),
    };
    Ok(Page::new("Audit", html! { h1 { "Audit" } (filters(visit)) div #audit.stack data-live { (results) } }).live(5))
}

fn filters(visit: &Visit<'_>) -> Markup {
    let chosen = visit.parameter("action");
    let recorded = ENDPOINTS.iter().map(|endpoint| endpoint.route).filter(|route| route.writes() || route.audited);
    let mut actions: Vec<&str> = recorded.map(|route| route.name).collect();
    actions.extend(OTHER_ACTIONS.into_iter().chain(chosen.as_deref()));
    actions.sort_by_cached_key(|action| (action_in_words(action), *action));
    actions.dedup();
    let field = |name: &str, label: &str, example: &str| {
        html! { label { (label) input name=(name) value=[visit.parameter(name)] placeholder=(example) autocapitalize="off"; } }
    };
    html! {
        form.filters role="search" aria-label="Filters" {
            (field("q", "About", "A key or partner"))
            (field("actor", "Who", "A person or token"))
            label { "Request" select name="action" {
                option value="" { "any" }
                @for action in actions { option value=(action) selected[chosen.as_deref() == Some(action)] { (action_in_words(action)) } }
            } }
            (field("since", "Since", "monday, 2h"))
            (field("before", "Before", "today, 2026-12-24"))
            input type="hidden" name="tenant" value=[visit.tenant];
            button { "Filter" }
        }
    }
}

fn table(visit: &Visit<'_>, entries: &[AuditEntry]) -> Table {
    let row = |one: &AuditEntry| {
        let reason = one.reason.as_deref().unwrap_or_default();
        let stated =
            html! { (reason) @for (label, words) in audit::statements(one) { small { (label) ": " (words) } } };
        [
            Cell::time(visit, one.recorded_at),
            Cell::new(&one.actor, name(&one.actor, &html! { span title=(one.origin) { (one.actor) } })),
            action(&one.action),
            target(one),
            Cell::name(one.partner.as_deref().unwrap_or_default()),
            Cell::new(reason, stated),
            outcome(one.outcome.as_deref()),
        ]
    };
    Table::new(["When", "Who", "Request", "About", "Partner", "Reason", "Answer"], entries.iter().map(row))
}

pub(super) fn action(name: &str) -> Cell {
    Cell::new(name, html! { span.name title=(name) { (action_in_words(name)) } })
}

fn action_in_words(name: &str) -> String {
    match name.split_once('.').unwrap_or(("", name)) {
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

fn target(entry: &AuditEntry) -> Cell {
    let section = if entry.action.starts_with("job.") || entry.action == "row.find" { "jobs" } else { "partners" };
    match entry.target_name.as_ref().zip(entry.tenant) {
        Some((name, tenant)) => Cell::link(name, &format!("/{section}/{}?tenant={tenant}", entry.target)),
        None => Cell::name(if ["none", "all"].contains(&entry.target.as_str()) { "" } else { &entry.target }),
    }
}
