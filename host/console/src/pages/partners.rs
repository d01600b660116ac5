//! The list of partners.

use maud::{Markup, html};
use waybill_api::requests::destinations::ListDestinations;
use waybill_api::requests::owed::{ShowAttention, ShowLastDays};
use waybill_api::requests::partners::ListPartners;
use waybill_operations::destinations::{DestinationSummary, RETIRED};
use waybill_operations::owed::inbox::{About, Item};
use waybill_operations::owed::last_days::LastDays;

use super::attention;
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::days::{days_gone_wrong, state_badge, strip};
use crate::widgets::table::{Cell, Table, pager};
use crate::widgets::text::{prose, refusal};
use crate::widgets::{badge, copyable};

pub(super) async fn list(visit: &Visit<'_>) -> Result<Page> {
    let all = if visit.tenant.is_some() { visit.ask(ListDestinations { retired: true }).await? } else { Vec::new() };
    let (retired, all): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| one.status == RETIRED);
    let request = ShowLastDays { destination: None, time_zone: Some(visit.preferences.zone.name().to_owned()) };
    let last_days = if all.is_empty() { Vec::new() } else { visit.ask(request).await? };
    let needs = if all.is_empty() { None } else { Some(visit.ask(ShowAttention {}).await?) };
    let items = needs.as_ref().map(|needs| attention::items(visit, needs)).unwrap_or_default();
    let last_of = |one: &DestinationSummary| last_days.iter().find(|last| last.destination == one.destination);
    let row = |one: &DestinationSummary| {
        let (last, id) = (last_of(one), one.destination);
        let name = html! { a.plain href=(visit.destination_link(id)) { (one.name) } @if one.partner != one.name { small { (one.partner) } } };
        [
            Cell::new("", name),
            Cell::new("", state(visit, one, &items)),
            Cell::new("", html! { @if let Some(last) = last { (strip(visit, last)) } }),
            Cell::recent(visit, last.and_then(|last| last.last_delivered_at)),
            Cell::recent(visit, last.and_then(|last| last.next_due_at)),
            Cell::link("Statement", &visit.link(&format!("/partners/{id}/statement"), &[])),
        ]
    };
    let table =
        Table::new(["Partner", "State", "Last 30 days", "Last delivery", "Next due", "By month"], all.iter().map(row));
    let bundles = if visit.may::<ListPartners>() {
        visit.ask(ListPartners::default()).await.map(|all| all.items)
    } else {
        Ok(Vec::new())
    };
    let body = html! {
        h1 { "Partners" }
        @match bundles {
            Err(error) => (refusal(visit, error)),
            Ok(bundles) => { @for bundle in &bundles {
                @let is_whole = bundle.destinations.iter().all(|one| one.how == "refused");
                @for why in &bundle.refused_destinations {
                    p.note.bad { b { "In the bundle " (bundle.bundle.as_deref().unwrap_or_default()) } ", " (prose(visit, why)) }
                }
                @if let Some(why) = bundle.problems.first().or(bundle.destinations.iter().find(|one| one.is_refused() && (is_whole || !one.server.is_empty())).and_then(|one| one.why.as_ref())) {
                    p.note.bad { b { @if is_whole { "The bundle " } @else { "A destination of the bundle " } (bundle.bundle.as_deref().unwrap_or_default()) " could not be loaded: " } (prose(visit, why)) @for more in bundle.problems.iter().skip(1) { "\n" (prose(visit, more)) } }
                }
            } }
        }
        div.card { (table.markup("No partner yet. Add the first one, and load this page again.")) }
        @if !all.is_empty() { (pager(visit, None)) }
        @if !retired.is_empty() { details.card.folded {
            summary { h2 { "Retired partners" } }
            ul.steps { @for one in &retired {
                li { a href=(visit.destination_link(one.destination)) { (one.name) } " " (prose(visit, one.why.as_deref().unwrap_or_default())) }
            } }
        } }
        details.card.folded open[all.is_empty()] {
            summary { h2 { "Add a partner" } }
            ol.steps {
                li { "Ask them for the server's address and fingerprint, an account, and the files' format and names." }
                li { "Run this command on the host. It asks for the details and creates the partner's configuration:" (copyable("waybill partner add acme")) }
                li { "The partner appears here within seconds. Open it, preview its file, and run it." }
            }
        }
    };
    Ok(Page::new("Partners", body).with(download(visit, all.iter().map(|one| (one, last_of(one))))))
}

/// The worst thing that needs a person there, and the destination's own state. Ready is left out beside such a thing.
fn state(visit: &Visit<'_>, one: &DestinationSummary, items: &[Item<'_>]) -> Markup {
    let is_own = |item: &&Item<'_>| item.about.place().is_some_and(|(_, id)| id == one.destination);
    let is_its_state =
        |item: &Item<'_>| matches!(item.about, About::Concern(concern) if concern.kind == "needs_attention");
    let mut own = items.iter().filter(is_own).filter(|item| !is_its_state(item));
    let worst = own.next();
    html! {
        @if let Some(worst) = worst { (state_badge(worst.badge)) " " }
        @if let more @ 1.. = own.count() { span.faint { "and " (more) " more " } }
        @if one.why.is_some() || worst.is_none() { (badge(&one.status)) }
        @if let Some(why) = &one.why { small { (prose(visit, why)) } }
    }
}

fn download<'a>(visit: &Visit<'_>, all: impl Iterator<Item = (&'a DestinationSummary, Option<&'a LastDays>)>) -> Table {
    let rows = all.map(|(one, last)| {
        [
            Cell::text(&one.name),
            Cell::text(&one.partner),
            Cell::text(&one.status),
            Cell::text(&last.map(days_gone_wrong).unwrap_or_default()),
            Cell::time(visit, last.and_then(|last| last.last_delivered_at)),
            Cell::time(visit, last.and_then(|last| last.next_due_at)),
        ]
    });
    Table::new(["Destination", "Partner", "State", "Last 30 days", "Last delivery", "Next due"], rows)
}
