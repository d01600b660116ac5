//! How many jobs there are in each state, how long they take, and each partner's rows and lateness.

use maud::{Markup, html};
use waybill_api::requests::overview::{Period, ShowStatistics};
use waybill_operations::words::counted;
use waybill_store::statistics::{DestinationStatistics, Interval, MOST_DESTINATIONS, Statistics};

use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::card;
use crate::widgets::chart::{Series, bars, length, small_bars};
use crate::widgets::table::{Cell, Table};
use crate::widgets::text::{duration, number};

/// A delay fills the height of its chart only from this many seconds on, so that a punctual partner's bars are flat.
const NOTABLE_DELAY: f64 = 900.0;

pub(super) async fn page(visit: &Visit<'_>) -> Result<Page> {
    let periods = [
        ("1h", "Hour", Period::Hour, "%R"),
        ("24h", "Day", Period::Day, "%a %R"),
        ("30d", "Month", Period::Month, "%-d %b"),
    ];
    let (since, _, period, format) =
        periods.into_iter().find(|one| visit.parameter("period").as_deref() == Some(one.0)).unwrap_or(periods[1]);
    let zone = &visit.preferences.zone;
    let statistics = visit.ask(ShowStatistics { period, time_zone: Some(zone.name().to_owned()) }).await?;
    let labels: Vec<_> =
        statistics.intervals.iter().map(|one| zone.at(one.start.0).strftime(format).to_string()).collect();
    let body = html! {
        div.heading {
            h1 { "Charts" }
            nav.tabs aria-label="Period" { @for (key, name, ..) in periods { a href=(visit.link("/charts", &[("period", key)])) aria-current=[(key == since).then_some("true")] { (name) } } }
        }
        div #charts.stack data-live {
            (counts(visit, &statistics, since))
            div.columns { (charts(&statistics.intervals, &labels)) }
            (card("Delivered to each partner", &partners(visit, &statistics.destinations, &labels)))
        }
    };
    Ok(Page::new("Charts", body).live(10))
}

fn counts(visit: &Visit<'_>, statistics: &Statistics, since: &str) -> Markup {
    let start = statistics.intervals.first().map(|first| visit.preferences.zone.at(first.start.0));
    let start = start.map_or(since.to_owned(), |start| start.strftime("%Y-%m-%dT%R").to_string());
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
            if is_open { String::new() } else { format!(" since:{start}") }
        );
        html! { a.tile href=(visit.search_link(&search)) { (name) b { (number(states.iter().map(count).sum::<u32>().into())) } small { @if is_open { "now" } @else { "last " (since) } } } }
    };
    html! {
        div.tiles {
            (tile("Waiting", &["Queued"], true))
            (tile("Sending", &["Running", "Delivering"], true))
            (tile("Outcome unknown", &["OutcomeUnknown"], true))
            (tile("Delivered", &["Completed"], false))
            (tile("Failed", &["Failed"], false))
            (tile("Not sent", &["Canceled", "Stopped", "Rejected"], false))
            @if let Some(oldest) = &statistics.oldest_queued {
                a.tile href=(visit.job_link(oldest.job)) { "Longest wait" b { (duration(oldest.seconds)) } small { "since it was due" } }
            } @else { div.tile { "Longest wait" b { "–" } small { "none is due" } } }
        }
    }
}

fn charts(intervals: &[Interval], labels: &[String]) -> Markup {
    let series = |name, tone, value: &dyn Fn(&Interval) -> Option<f64>| Series {
        name,
        tone,
        values: intervals.iter().map(value).collect(),
    };
    let states = |name, tone, states: &[&str]| {
        series(name, tone, &|one| Some(states.iter().map(|state| f64::from(one.count(state))).sum()))
    };
    let throughput = [
        states("Delivered", "good", &["Completed"]),
        states("Failed", "bad", &["Failed"]),
        states("Outcome unknown", "warn", &["OutcomeUnknown"]),
        states("Other", "idle", &["Queued", "Running", "Delivering", "Canceled", "Stopped", "Rejected"]),
    ];
    let durations = [
        series("95th percentile", "idle", &|one| one.p95_seconds),
        series("Median", "busy", &|one| one.median_seconds),
    ];
    html! {
        (card("Jobs, by when they were created", &bars(labels, &throughput, true, |count| format!("{count:.0}"))))
        (card("Time from due to delivered", &bars(labels, &durations, false, duration)))
    }
}

fn partners(visit: &Visit<'_>, all: &[DestinationStatistics], labels: &[String]) -> Markup {
    let label = |at: usize| labels.get(at).map_or("", String::as_str);
    let row = |partner: &DestinationStatistics| {
        let own = || partner.intervals.iter();
        let bar = |at: usize, value: f64, words: String| (at, value, format!("{}: {words}", label(at)));
        let rows: Vec<_> =
            own().filter_map(|one| Some(bar(one.interval, length(one.rows?), counted(one.rows?, "row")))).collect();
        let delays: Vec<_> =
            own().map(|one| bar(one.interval, one.longest_seconds, duration(one.longest_seconds))).collect();
        let total = own().filter_map(|one| one.rows).reduce(u64::saturating_add).map_or("–".to_owned(), number);
        let longest = own().map(|one| one.longest_seconds).fold(0.0, f64::max);
        let tone = if longest < NOTABLE_DELAY { "idle" } else { "warn" };
        [
            Cell::link(&partner.name, &visit.destination_link(partner.destination)),
            Cell::number(Some(own().map(|one| one.files).sum())),
            Cell::new("", html! { div.trend { (total) (small_bars("busy", labels.len(), 1.0, &rows)) } }),
            Cell::new(
                "",
                html! { div.trend { (duration(longest)) (small_bars(tone, labels.len(), NOTABLE_DELAY, &delays)) } },
            ),
        ]
    };
    let figures =
        all.iter().flat_map(|partner| partner.intervals.iter().map(move |one| (partner, one))).map(|(partner, one)| {
            [
                Cell::name(&partner.name),
                Cell::text(label(one.interval)),
                Cell::number(one.rows),
                Cell::text(&duration(one.longest_seconds)),
            ]
        });
    html! {
        (Table::new(["Partner", "Files", "Rows", "Longest delay"], all.iter().map(row)).markup("No file was delivered in this period."))
        @if !all.is_empty() {
            small {
                "The bars run from " (label(0)) " until now. A delay counts from when the file was due."
                @if all.len() >= usize::from(MOST_DESTINATIONS) { " These are the " (MOST_DESTINATIONS) " partners with the longest delays." }
            }
            details #partner-figures { summary { "As a table" } (Table::new(["Partner", "From", "Rows", "Longest delay"], figures).markup("")) }
        }
    }
}
