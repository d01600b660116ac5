//! The first page: what needs a person, then how deliveries are going.

use maud::{Markup, html};
use waybill_api::requests::destinations::ListDestinations;
use waybill_api::requests::installation::{Diagnose, ListHosts};
use waybill_api::requests::overview::{ListConcerns, Period, ShowStatistics};
use waybill_operations::doctor::Diagnosis;
use waybill_store::health::Concern;
use waybill_store::statistics::{Interval, Statistics};

use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::chart::{Series, bars};
use crate::widgets::text::{duration, number, prose};
use crate::widgets::{badge, card};

/// The most urgent first: the kind, its heading, and what it means.
const CONCERNS: [(&str, &str, &str); 11] = [
    (
        "contradiction",
        "Contradiction",
        "The partner refused this file, or their server shows that our record is wrong.",
    ),
    ("unknown_outcomes", "Outcome unknown", "The partner may or may not have this file."),
    ("unclear_answer", "Unclear answer", "This file of the partner counts for no delivery. It may be a refusal."),
    ("needs_attention", "Needs attention", "Its jobs wait until somebody fixes it."),
    ("deadline_missed", "Deadline missed", "The file should be there by now."),
    ("order_blocked", "Holds up others", "Later jobs wait until it is settled, replaced or released."),
    ("small_export", "Needs approval", "The export is empty, or much smaller than expected."),
    ("serial_held", "Numbers wait", "After the restore, somebody must state the last one."),
    ("standing_order_held", "Order waits", "After the restore, somebody must give it again."),
    ("unknown_file", "Unknown file", "It blocks every delivery until it is adopted or removed."),
    ("schedule_stuck", "Schedule waits", "A run got no job."),
];
const SHOWN_OF_A_KIND: usize = 5;

pub(super) async fn page(visit: &Visit<'_>) -> Result<Page> {
    let periods = [
        ("1h", "Hour", Period::Hour, "%R"),
        ("24h", "Day", Period::Day, "%a %R"),
        ("30d", "Month", Period::Month, "%-d %b, %R"),
    ];
    let (since, _, period, format) =
        periods.into_iter().find(|one| visit.parameter("period").as_deref() == Some(one.0)).unwrap_or(periods[1]);
    let (concerns, statistics) = (visit.ask(ListConcerns {}).await?, visit.ask(ShowStatistics { period }).await?);
    let destinations = visit.ask(ListDestinations {}).await?;
    let (mut checks, hosts) = if visit.may::<Diagnose>() {
        (visit.ask(Diagnose {}).await?.checks, visit.ask(ListHosts {}).await?)
    } else {
        Default::default()
    };
    checks.retain(|check| {
        check.serious && !check.findings.is_empty() && CONCERNS.iter().all(|(kind, ..)| *kind != check.check)
    });
    let troubled: Vec<_> = destinations.iter().filter(|one| one.status != "ready").collect();
    let body = html! {
        div.heading { h1 { "Overview" } (super::jobs::search_box(visit, &destinations)) }
        div #overview.stack data-live {
            (card("Needs a person", &needs(visit, &concerns, &checks)))
            div.heading {
                h2 { "Deliveries" @if let Some(tenant) = visit.tenant.filter(|_| visit.tenants.len() > 1) { " of " (visit.tenant_name(tenant)) } }
                nav.tabs aria-label="Period" { @for (key, name, ..) in periods { a href=(visit.link("/", &[("period", key)])) aria-current=[(key == since).then_some("true")] { (name) } } }
            }
            (counts(visit, &statistics, since))
            div.columns { (charts(visit, &statistics.intervals, format)) }
            div.columns {
                (card("Partners in trouble", &html! {
                    @if troubled.is_empty() { p.empty { "None. Every destination is ready." } }
                    ul.rows { @for one in troubled { li {
                        div { a href=(visit.destination_link(one.destination)) { (one.name) } small { (prose(visit, one.why.as_deref().unwrap_or_default())) } }
                        (badge(&one.status))
                    } } }
                }))
                @if !hosts.is_empty() {
                    (card("Hosts", &html! { ul.rows { @for host in hosts.iter().filter(|host| host.running) {
                        li { div { a href=(visit.link("/system", &[])) { (host.id) } small { (host.roles.join(", ")) } } (badge("running")) }
                    } } }))
                }
            }
        }
    };
    Ok(Page::new("Overview", body).live(10))
}

fn needs(visit: &Visit<'_>, concerns: &[Concern], checks: &[Diagnosis]) -> Markup {
    html! {
        @if concerns.is_empty() && checks.is_empty() { p.note.good { "Nothing waits for a person. " a href=(visit.search_link("state:failed")) { "Failed jobs" } " have ended, and are not shown here." } }
        ul.rows {
            @for (kind, name, meaning) in CONCERNS {
                @let all: Vec<_> = concerns.iter().filter(|one| one.kind == kind).map(|one| concern(visit, one, name, meaning)).collect();
                @let (first, more) = all.split_at(all.len().min(SHOWN_OF_A_KIND));
                @for one in first { (one) }
                @if !more.is_empty() { li { details { summary { "At least " (more.len()) " more of these" } ul.rows { @for one in more { (one) } } } } }
            }
            @for check in checks {
                @let page = match check.check.as_str() { "open_periods" | "schedules_overlap" | "query_changed" => "/partners", "dead_letters" => "/system/dead-letters", "restore" => "/system/database", _ => "/system" };
                li {
                    span.badge.bad { (check.check.replace('_', " ")) }
                    div { a href=(visit.link(page, &[])) { (check.findings.join("; ")) } small { (prose(visit, &check.advice)) } }
                }
            }
        }
    }
}

fn concern(visit: &Visit<'_>, one: &Concern, name: &str, meaning: &str) -> Markup {
    let path = one.job.map_or(format!("/partners/{}", one.destination), |job| format!("/jobs/{job}"));
    html! {
        li {
            span.badge.(if one.kind == "contradiction" { "bad" } else { "warn" }) { (name) }
            div {
                a href={ (path) "?tenant=" (one.tenant) } { b { (one.subject) } @if one.subject != one.destination_name { " for " (one.destination_name) } }
                small { (meaning) @if visit.tenants.len() > 1 { " Tenant: " (visit.tenant_name(one.tenant)) } }
            }
        }
    }
}

fn counts(visit: &Visit<'_>, statistics: &Statistics, since: &str) -> Markup {
    let tile = |name: &str, states: &[&str], is_open: bool| {
        let count = |state: &&str| {
            if is_open {
                statistics.open.get(*state).copied().unwrap_or(0)
            } else {
                statistics.intervals.iter().map(|one| one.count(state)).sum()
            }
        };
        let search = format!(
            "state:{}{}",
            states.join(",").to_lowercase(),
            if is_open { String::new() } else { format!(" since:{since}") }
        );
        html! { a.tile href=(visit.search_link(&search)) { (name) b { (number(states.iter().map(count).sum::<u32>().into())) } small { @if is_open { "now" } @else { "last " (since) } } } }
    };
    html! {
        div.tiles {
            (tile("Queued", &["Queued"], true))
            (tile("In progress", &["Running", "Delivering"], true))
            (tile("Unknown", &["OutcomeUnknown"], true))
            (tile("Completed", &["Completed"], false))
            (tile("Failed", &["Failed"], false))
            (tile("Called off", &["Canceled", "Stopped", "Rejected"], false))
            @if let Some(oldest) = &statistics.oldest_queued {
                a.tile href=(visit.job_link(oldest.job)) { "Oldest queued" b { (duration(oldest.seconds)) } small { "since it was due" } }
            } @else { div.tile { "Oldest queued" b { "–" } small { "none is due" } } }
        }
    }
}

fn charts(visit: &Visit<'_>, intervals: &[Interval], format: &str) -> Markup {
    let labels: Vec<String> =
        intervals.iter().map(|one| visit.preferences.zone.at(one.start.0).strftime(format).to_string()).collect();
    let series = |name, tone, value: &dyn Fn(&Interval) -> Option<f64>| Series {
        name,
        tone,
        values: intervals.iter().map(value).collect(),
    };
    let states = |name, tone, states: &[&str]| {
        series(name, tone, &|one| Some(states.iter().map(|state| f64::from(one.count(state))).sum()))
    };
    let throughput = [
        states("Completed", "good", &["Completed"]),
        states("Failed", "bad", &["Failed"]),
        states("Unknown", "warn", &["OutcomeUnknown"]),
        states("Other", "idle", &["Queued", "Running", "Delivering", "Canceled", "Stopped", "Rejected"]),
    ];
    let durations = [
        series("95th percentile", "idle", &|one| one.p95_seconds),
        series("Median", "busy", &|one| one.median_seconds),
    ];
    html! {
        (card("Jobs, by when they were created", &bars(&labels, &throughput, true, |count| format!("{count:.0}"))))
        (card("Time from due to published", &bars(&labels, &durations, false, duration)))
    }
}
