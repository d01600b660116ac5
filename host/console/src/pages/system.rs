//! The page about the whole installation: hosts, dead letters, tokens, and the database.

use maud::{Html, html};
use serde_json::json;
use waybill_api::requests::access::{CreateToken, ListTokens, RevokeToken};
use waybill_api::requests::database::{AcceptLoss, ShowDatabase};
use waybill_api::requests::destinations::ListDestinations;
use waybill_api::requests::installation::{Diagnose, ListHosts};
use waybill_api::requests::notifications::ListChannels;
use waybill_api::requests::outbox::{ListDeadLetters, ReplayDeadLetters};
use waybill_rules::access::AccessRole;
use waybill_store::hosts::{Host, HostReport};
use waybill_store::tokens::TokenKind;

use super::health;
use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::form::Form;
use crate::widgets::table::{Cell, Table, pager, pages};
use crate::widgets::text::prose;
use crate::widgets::{badge, card};

pub(super) async fn hosts(visit: &Visit<'_>) -> Result<Page> {
    let (hosts, checks) = (visit.ask(ListHosts {}).await?, visit.ask(Diagnose {}).await?.checks);
    let channels = visit.ask(ListChannels {}).await?;
    let rows = hosts.iter().map(|host| {
        let state = if host.running { "running" } else { host.stopped_at.map_or("silent", |_| "stopped") };
        [
            Cell::name(&host.id),
            Cell::new(state, badge(state)),
            Cell::text(&host.roles.join(", ")),
            Cell::text(&host.version),
            Cell::number(Some(host.serves.len() as u64)),
            Cell::recent(visit, host.seen_at),
        ]
    });
    let table = Table::new(["Host", "State", "Roles", "Version", "Destinations", "Last seen"], rows);
    let body = html! {
        (health::findings(visit, &checks))
        (health::channels(visit, &channels))
        div.card { (table.markup("No host has reported.")) } (pager(visit, None))
        @for host in hosts.iter().filter(|host| host.running) { (bundles_of(visit, host)) }
    };
    Ok(tab(visit, "Hosts", &body).with(table))
}

/// What a host refuses, and who has signed what it serves.
fn bundles_of(visit: &Visit<'_>, host: &Host) -> Html {
    let HostReport { refused_bundles, signers, .. } = &host.report.0;
    let rows = signers.iter().map(|signer| signer.cells().map(|cell| Cell::text(&cell)));
    let table = Table::new(["Signer", "Key", "Has signed", "Removing it stops"], rows);
    html! {
        @if !(refused_bundles.is_empty() && signers.is_empty()) { (card(&format!("Bundles on {}", host.id), &html! {
            @for why in refused_bundles { p.note.bad { (prose(visit, why)) } }
            @if !signers.is_empty() { (table.markup("")) }
        })) }
    }
}

pub(super) async fn dead_letters(visit: &Visit<'_>) -> Result<Page> {
    let read = |limit, cursor: Option<String>| {
        visit.ask(ListDeadLetters {
            channel: None,
            retrying: false,
            limit,
            cursor: cursor.and_then(|cursor| cursor.parse().ok()),
        })
    };
    let page = pages(visit, read).await?;
    let replay = |title, known| {
        Form::new::<ReplayDeadLetters>(title, known)
            .means(
                "Fix the cause first. A webhook's receiver may get an event twice; no file is delivered twice by this.",
            )
            .reason()
            .button(visit)
    };
    let rows = page.items.iter().map(|one| {
        let why = one.last_error_code.as_ref().or(one.dead_reason_code.as_ref()).map_or("", String::as_str);
        [
            Cell::text(&one.message.to_string()),
            Cell::text(&one.channel),
            Cell::text(why),
            Cell::recent(visit, one.dead_lettered_at),
            Cell::new("", replay("Replay", json!({ "message": one.message }))),
        ]
    });
    let table = Table::new(["Message", "Channel", "Last error", "Given up", "Action"], rows);
    let body = html! {
        div.heading { p.faint { "Webhooks, notifications and internal messages that Waybill stopped retrying after repeated failures." } @if page.items.len() > 1 { (replay("Replay up to 500", json!({ "limit": 500 }))) } }
        div.card { (table.markup("There are no dead letters.")) } (pager(visit, page.next.as_deref()))
    };
    Ok(tab(visit, "Dead letters", &body).with(table))
}

pub(super) async fn tokens(visit: &Visit<'_>) -> Result<Page> {
    let tokens = visit.ask(ListTokens {}).await?;
    let destinations =
        if visit.tenant.is_some() { visit.ask(ListDestinations { retired: true }).await? } else { Vec::new() };
    let name_of = |id: &uuid::Uuid| {
        destinations.iter().find(|one| one.destination == *id).map_or_else(|| id.to_string(), |one| one.name.clone())
    };
    let rows = tokens.iter().filter(|token| !matches!(token.kind, TokenKind::Link)).map(|token| {
        let grants: Vec<_> = token
            .grants
            .0
            .0
            .iter()
            .map(|grant| {
                format!(
                    "{} of {}",
                    grant.role.as_str(),
                    grant.tenant.map_or("all tenants".to_owned(), |id| visit.tenant_name(id))
                )
            })
            .collect();
        let limit = token.grants.destinations().map(|ids| ids.iter().map(name_of).collect::<Vec<_>>().join(", "));
        let limit = limit.map_or_default(|names| format!("; only at {names}"));
        let revoke = Form::new::<RevokeToken>("Revoke", json!({ "id": token.id }))
            .means(&format!("{} immediately loses the use of this token. You cannot undo this.", token.name))
            .reason();
        [
            Cell::new(
                &token.name,
                html! { (token.name) @if matches!(token.kind, TokenKind::Session) { small { "a sign-in" } } },
            ),
            Cell::text(&(grants.join(", ") + &limit)),
            Cell::recent(visit, token.last_used_at),
            Cell::time(visit, token.expires_at),
            if token.revoked_at.is_some() { Cell::text("revoked") } else { Cell::new("", revoke.button(visit)) },
        ]
    });
    let table = Table::new(["Name", "Roles", "Last used", "Ends", "Action"], rows);
    let create = Form::new::<CreateToken>("New token", json!({ "roles": [], "tenants": Vec::from_iter(visit.tenant), "all_tenants": visit.tenant.is_none() }))
        .means(&visit.tenant.map_or("It is for all tenants.".to_owned(), |id| format!("It is for the tenant {}.", visit.tenant_name(id))))
        .required("name", "Name", "The person or program, as the audit will name them.")
        .with(html! {
            fieldset { legend { "Roles" } @for role in AccessRole::ALL { label.check { input type="checkbox" name="roles" value=(role.as_str()); (role.as_str()) small { (may(role)) } } } }
            @if !destinations.is_empty() {
                details {
                    summary { "Limit it to destinations" }
                    fieldset {
                        legend { "Select none to allow all destinations" }
                        @for one in &destinations { label.check { input type="checkbox" name="destinations" value=(one.destination); (one.name) } }
                    }
                }
            }
            label { "Expires after" select name="expires_in_seconds" { @for days in [7, 90, 365] { option value=(days * 86_400) selected[days == 90] { (days) " days" } } } }
        });
    let body = html! {
        div.heading { p.faint { "Who can use the API and this console." } (create.button(visit)) }
        div.card { (table.markup("No tokens yet.")) } (pager(visit, None))
    };
    Ok(tab(visit, "Tokens", &body).with(table))
}

const fn may(role: AccessRole) -> &'static str {
    match role {
        AccessRole::Reader => "sees jobs and partners",
        AccessRole::Creator => "creates jobs, also with a file of its choice where that is allowed",
        AccessRole::Operator => "edits, cancels, disables, approves, sees rows, sets serial numbers",
        AccessRole::Replacer => "retries and resends deliveries",
        AccessRole::Reconciler => "settles and corrects outcomes",
        AccessRole::Downloader => "previews and downloads kept files",
        AccessRole::Approver => "downloads files, and approves as a second person",
        AccessRole::Admin => "does all of these",
    }
}

pub(super) async fn database(visit: &Visit<'_>) -> Result<Page> {
    let state = visit.ask(ShowDatabase {}).await?;
    let automation = state.automation.lines();
    let rows = state.jobs.iter().chain(&state.undelivered).map(|one| {
        [
            Cell::link(&one.delivery_key, &format!("/jobs/{}?tenant={}", one.job, one.tenant)),
            Cell::text(&one.destination_name),
            Cell::new(&one.status, badge(&one.status)),
        ]
    });
    let table = Table::new(["Delivery key", "Destination", "Recorded as"], rows);
    let release = Form::new::<AcceptLoss>("Resume all jobs", json!({ "all": true }))
        .means(
            "Every paused job that is queued or running will be sent. Settle any that the partner already has \
             first, or they get the file twice. Failed jobs then count as not delivered. Schedules, serial \
             numbers, automatic retries and ledgers must each be confirmed separately.",
        )
        .required("lost", "What was lost", "For example: 02:00 to 09:30; the partners were asked.");
    let body = html! {
        (card("State", &html! {
            @if state.on_hold || state.waiting.queued + state.waiting.owned > 0 {
                p.note.bad { "Waybill is in recovery mode: the database was restored or failed over, and may be \
                     missing deliveries. Jobs are paused until you recover those from the hosts' journals. \
                     If a journal is missing, ask the partners what they received, then resume the \
                     remaining jobs." }
                div.buttons { @if state.on_hold { (super::recovery::form().button(visit)) } (release.button(visit)) }
            } @else if automation.iter().any(|line| line.waits) {
                p.note.warn { "Jobs have resumed, but each item below still needs your confirmation." }
            } @else { p.note.good { "Waybill is not in recovery mode." } }
            dl {
                @if let Some(environment) = state.environment { dt { "Environment" } dd { (environment) } }
                dt { "System" } dd { code { (state.system) } }
                dt { "Timeline" } dd { (state.timeline) }
                dt { "Failovers" } dd { @if state.standing { "are accepted in advance" } @else { "pause all jobs" } }
            }
        }))
        @if !automation.is_empty() { (card("Schedules, serial numbers, automatic retries and ledgers", &html! {
            @if state.on_hold { p.faint { "Run Recover first. Use these steps only for items that are still paused afterward." } }
            ul.rows { @for line in &automation { li {
                div { (prose(visit, &line.text)) }
                a.button href={ "/partners/" (line.destination) "?tenant=" (line.tenant) } { "Open the destination" }
            } } }
        })) }
        @if state.jobs.len() + state.undelivered.len() > 0 { (card("Paused jobs", &table.markup(""))) (pager(visit, None)) }
    };
    Ok(tab(visit, "Database", &body).with(table))
}

fn tab(visit: &Visit<'_>, title: &str, body: &Html) -> Page {
    let tabs = [("Hosts", ""), ("Dead letters", "/dead-letters"), ("Tokens", "/tokens"), ("Database", "/database")];
    let body = html! {
        div.heading {
            h1 { (title) }
            nav.tabs aria-label="System" { @for (name, path) in tabs { @if name != "Tokens" || visit.may::<ListTokens>() {
                a href=(visit.link(&format!("/system{path}"), &[])) aria-current=[(name == title).then_some("page")] { (name) }
            } } }
        }
        div #system.stack data-live { (body) }
    };
    Page::new(title, body).live(5)
}
