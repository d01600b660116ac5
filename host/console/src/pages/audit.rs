//! Who asked for what, and what came of it.

use maud::html;
use waybill_api::requests::access::ReadAudit;
use waybill_store::audit::AuditEntry;

use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::table::{Cell, Table, pager, pages};
use crate::widgets::text::spaced;

pub(super) async fn page(visit: &Visit<'_>) -> Result<Page> {
    let read = |limit, cursor: Option<String>| {
        visit.ask(ReadAudit {
            target: visit.parameter("q"),
            limit,
            cursor: cursor.and_then(|cursor| cursor.parse().ok()),
        })
    };
    let page = pages(visit, read).await?;
    let rows = page.items.iter().map(|one| {
        let who = Cell::new(&one.actor, html! { span title=(one.origin) { (one.actor) } });
        [
            Cell::time(visit, one.recorded_at),
            who,
            action(&one.action),
            target(one),
            Cell::text(one.reason.as_deref().unwrap_or_default()),
            outcome(one.outcome.as_deref()),
        ]
    });
    let table = Table::new(["When", "Who", "Request", "About", "Reason", "Answer"], rows);
    let body = html! {
        div.heading {
            h1 { "Audit" }
            form.search role="search" {
                input name="q" value=[visit.parameter("q")] aria-label="Only about" placeholder="Only about this delivery key, destination or id";
                input type="hidden" name="tenant" value=[visit.tenant];
                button { "Filter" }
            }
        }
        div #audit.stack data-live { div.card { (table.markup("No such request is recorded. A job's own page lists those about it.")) } (pager(visit, page.next.as_deref())) }
    };
    Ok(Page::new("Audit", body).live(5).with(table))
}

pub(super) fn action(name: &str) -> Cell {
    let words = match name.split_once('.').unwrap_or(("", name)) {
        ("job", "reconcile") => "settle the outcome".to_owned(),
        ("job", "look") => "look at the partner".to_owned(),
        ("job", "replace") => "send a replacement".to_owned(),
        ("destination", "pause") => "disable destination".to_owned(),
        (_, verb) if verb.contains('_') => verb.replace('_', " "),
        (subject, verb) => format!("{verb} {subject}"),
    };
    Cell::new(name, html! { span title=(name) { (words) } })
}

pub(super) fn outcome(code: Option<&str>) -> Cell {
    let code = code.unwrap_or("NotRecordedYet");
    Cell::new(
        code,
        html! { @if code == "Reconciled" { "settled" } @else if code == "Due" { "requested" } @else { (spaced(code)) } },
    )
}

fn target(entry: &AuditEntry) -> Cell {
    let section = if entry.action.starts_with("job.") { "jobs" } else { "partners" };
    match entry.target_name.as_ref().zip(entry.tenant) {
        Some((name, tenant)) => Cell::link(name, &format!("/{section}/{}?tenant={tenant}", entry.target)),
        None => Cell::text(if ["none", "all"].contains(&entry.target.as_str()) { "" } else { &entry.target }),
    }
}
