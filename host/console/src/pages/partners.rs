//! The list of partners.

use maud::html;
use waybill_api::requests::destinations::ListDestinations;
use waybill_api::requests::owed::{ShowAttention, ShowLastDays};
use waybill_api::requests::partners::ListPartners;

use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::days::{days_gone_wrong, strip};
use crate::widgets::table::{Cell, Table, pager};
use crate::widgets::text::{prose, refusal};
use crate::widgets::{badge, copyable};

pub(super) async fn list(visit: &Visit<'_>) -> Result<Page> {
    let all = if visit.tenant.is_some() { visit.ask(ListDestinations {}).await? } else { Vec::new() };
    let request = ShowLastDays { destination: None, time_zone: Some(visit.preferences.zone.name().to_owned()) };
    let last_days = if all.is_empty() { Vec::new() } else { visit.ask(request).await? };
    let problems = if all.is_empty() { Vec::new() } else { visit.ask(ShowAttention {}).await?.problems };
    let is_owed = |destination| problems.iter().any(|problem| problem.destination == destination);
    let rows = all.iter().map(|one| {
        let why = one.why.as_deref().unwrap_or_default();
        let last = last_days.iter().find(|last| last.destination == one.destination);
        [
            Cell::link(&one.name, &visit.destination_link(one.destination)),
            Cell::name(&one.partner),
            Cell::new(&one.status, html! { (badge(&one.status)) @if is_owed(one.destination) { " " span.badge.bad { "owed a file" } } small { (prose(visit, why)) } }),
            Cell::new(
                last.map(days_gone_wrong).unwrap_or_default(),
                html! { @if let Some(last) = last { (strip(visit, last)) } },
            ),
            Cell::recent(visit, last.and_then(|last| last.last_delivered_at)),
            Cell::recent(visit, last.and_then(|last| last.next_due_at)),
        ]
    });
    let table = Table::new(["Destination", "Partner", "State", "Last 30 days", "Last delivery", "Next due"], rows);
    let bundles = if visit.may::<ListPartners>() {
        visit.ask(ListPartners {}).await.map(|all| all.items)
    } else {
        Ok(Vec::new())
    };
    let body = html! {
        h1 { "Partners" }
        @match bundles {
            Err(error) => (refusal(visit, error)),
            Ok(bundles) => { @for bundle in &bundles {
                @if let Some(why) = bundle.problems.first().or(bundle.destinations.iter().find(|one| one.is_refused()).and_then(|one| one.why.as_ref())) {
                    p.note.bad { b { "The bundle " (bundle.bundle.as_deref().unwrap_or_default()) " is refused: " } (prose(visit, why)) @for more in bundle.problems.iter().skip(1) { "\n" (prose(visit, more)) } }
                }
            } }
        }
        div.card { (table.markup("No partner yet. Add the first one, and load this page again.")) }
        @if !all.is_empty() { (pager(visit, None)) }
        details.card.folded open[all.is_empty()] {
            summary { h2 { "Add a partner" } }
            ol.steps {
                li { "Ask them for the server's address and fingerprint, an account, and the files' format and names." }
                li { "A partner is a folder of files on the host, so it is added there. This asks for the rest:" (copyable("waybill partner add acme")) }
                li { "The partner appears here within seconds. Open it, preview its file, and run it." }
            }
        }
    };
    Ok(Page::new("Partners", body).with(table))
}
