//! The list of partners.

use std::collections::{HashMap, HashSet};

use maud::{Html, html};
use uuid::Uuid;
use waybill_api::requests::attention::{ShowAttention, ShowLastDays};
use waybill_api::requests::destinations::ListDestinations;
use waybill_api::requests::installation::ListHosts;
use waybill_api::requests::partners::ListPartners;
use waybill_operations::OperationError;
use waybill_operations::attention::inbox::{About, Item};
use waybill_operations::attention::last_days::LastDays;
use waybill_operations::destinations::{DestinationSummary, RETIRED};
use waybill_operations::partners::PartnerSummary;
use waybill_operations::text::words::counted;
use waybill_rules::attention::AttentionKind;
use waybill_store::hosts::HostRole;

use super::attention;
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::days::{days_gone_wrong, state_badge, strip};
use crate::widgets::table::{Cell, Table, pager};
use crate::widgets::text::{next_due, prose, refusal};
use crate::widgets::{badge, copyable};

/// The most partners on one page.
const PAGE: usize = ShowLastDays::MOST_DESTINATIONS;

pub(super) async fn list(visit: &Visit<'_>) -> Result<Page> {
    let all = if visit.tenant.is_some() { visit.ask(ListDestinations { retired: true }).await? } else { Vec::new() };
    let (mut retired, mut all): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| one.status == RETIRED);
    let (has_none, has_pages, search) = (all.is_empty(), all.len() > PAGE, visit.parameter("name"));
    if let Some(part) = search.as_deref().map(str::to_lowercase) {
        for list in [&mut all, &mut retired] {
            list.retain(|one| [&one.name, &one.partner].iter().any(|name| name.to_lowercase().contains(&part)));
        }
    }
    if visit.parameter("format").is_some() {
        let last_days = last_days(visit, &all).await?;
        let rows = all.iter().map(|one| (one, last_days.get(&one.destination)));
        return Ok(Page::new("Partners", html! {}).with(download(visit, rows)));
    }
    let needs = if all.is_empty() { None } else { Some(visit.ask(ShowAttention {}).await?) };
    let items = needs.as_ref().map_or_default(|needs| attention::items(visit, needs));
    if has_pages {
        // A problem must not be hidden on a later page.
        let troubled: HashSet<_> = items.iter().filter_map(|item| Some(item.about.place()?.1)).collect();
        all.sort_by_key(|one| (!troubled.contains(&one.destination), one.why.is_none()));
    }
    let (shown, next) = page_of(&all, visit.parameter("cursor").as_deref())?;
    let last_days = last_days(visit, shown).await?;
    let row = |one: &DestinationSummary| {
        let (last, id) = (last_days.get(&one.destination), one.destination);
        let name = html! { a.plain href=(visit.destination_link(id)) { (one.name) } @if one.partner != one.name { small { (one.partner) } } };
        [
            Cell::new("", name),
            Cell::new("", state(visit, one, &items)),
            Cell::new("", html! { @if let Some(last) = last { (strip(visit, last)) } }),
            Cell::recent(visit, last.and_then(|last| last.last_delivered_at)),
            Cell::new("", last.and_then(|last| last.next_due_at).map_or_default(|at| next_due(visit, at))),
            Cell::link("Statement", &visit.link(&format!("/partners/{id}/statement"), &[])),
        ]
    };
    let table = Table::new(
        ["Partner", "State", "Last 30 days", "Last delivery", "Next due", "By month"],
        shown.iter().map(row),
    );
    let bundles = bundles_if_refused(visit).await;
    let if_empty =
        if has_none { "No partner yet. Add the first one, and load this page again." } else { "No partner matches." };
    let body = html! {
        div.heading {
            h1 { "Partners" }
            @if has_pages || search.is_some() {
                form.buttons role="search" action="/partners" {
                    input name="name" value=[&search] aria-label="Search partners" placeholder="A part of the name";
                    input type="hidden" name="tenant" value=[visit.named_tenant()];
                    button { "Search" }
                }
            }
        }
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
        @if all.len() > PAGE { p.faint { (counted(all.len() as u64, "partner")) ". Those that need attention come first." } }
        div.card { (table.markup(if_empty)) }
        @if !all.is_empty() { (pager(visit, next.as_deref())) }
        @if !retired.is_empty() { details.card.folded {
            summary { h2 { "Retired partners" } }
            ul.steps { @for one in &retired {
                li { a href=(visit.destination_link(one.destination)) { (one.name) } " " (prose(visit, one.why.as_deref().unwrap_or_default())) }
            } }
        } }
        details.card.folded open[has_none] {
            summary { h2 { "Add a partner" } }
            ol.steps {
                li { "Ask them for the server's address and fingerprint, an account, and the files' format and names." }
                li { "Run this command on the host. It asks for the details and creates the partner's configuration:" (copyable("waybill partner add acme")) }
                li { "The partner appears here within seconds. Open it, preview its file, and run it." }
            }
        }
    };
    Ok(Page::new("Partners", body))
}

/// The rows of the page at this cursor, and the cursor of the next page.
fn page_of<'a, T>(all: &'a [T], cursor: Option<&str>) -> Result<(&'a [T], Option<String>)> {
    let wrong = |_| OperationError::invalid("the cursor must be the `next` of an earlier page");
    let skipped: usize = cursor.map_or(Ok(0), str::parse).map_err(wrong)?;
    let rest = all.get(skipped..).unwrap_or_default();
    Ok((rest.get(..PAGE).unwrap_or(rest), (rest.len() > PAGE).then(|| (skipped + PAGE).to_string())))
}

async fn last_days(visit: &Visit<'_>, wanted: &[DestinationSummary]) -> Result<HashMap<Uuid, LastDays>> {
    let mut all = HashMap::new();
    for some in wanted.chunks(ShowLastDays::MOST_DESTINATIONS) {
        let request = ShowLastDays {
            destination: None,
            destinations: some.iter().map(|one| one.destination).collect(),
            time_zone: Some(visit.preferences.zone.name().to_owned()),
        };
        all.extend(visit.ask(request).await?.into_iter().map(|last| (last.destination, last)));
    }
    Ok(all)
}

/// The bundles with their errors. Listing them reads every bundle again, so the list is empty if the running workers
/// have accepted all of them.
async fn bundles_if_refused(visit: &Visit<'_>) -> Result<Vec<PartnerSummary>> {
    if !visit.may::<ListPartners>() {
        return Ok(Vec::new());
    }
    let mut workers = visit.ask(ListHosts {}).await?;
    workers.retain(|host| host.runs(HostRole::Worker));
    if !workers.is_empty() && workers.iter().all(|host| host.report.refused_bundles.is_empty()) {
        return Ok(Vec::new());
    }
    Ok(visit.ask(ListPartners::default()).await?.items)
}

/// The badges of a destination: its worst item that needs attention, and its own status. "Ready" is left out if there
/// is such an item.
pub(super) fn state(visit: &Visit<'_>, one: &DestinationSummary, items: &[Item<'_>]) -> Html {
    let is_own = |item: &&Item<'_>| item.about.place().is_some_and(|(_, id)| id == one.destination);
    let is_its_state = |item: &Item<'_>| matches!(item.about, About::Concern(concern) if concern.kind == AttentionKind::NeedsAttention);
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
            Cell::text(&last.map_or_default(days_gone_wrong)),
            Cell::time(visit, last.and_then(|last| last.last_delivered_at)),
            Cell::time(visit, last.and_then(|last| last.next_due_at)),
        ]
    });
    Table::new(["Destination", "Partner", "State", "Last 30 days", "Last delivery", "Next due"], rows)
}
