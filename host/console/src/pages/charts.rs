//! How many jobs there are in each state, and how long they take.

use maud::{Markup, html};
use waybill_api::requests::overview::{Period, ShowStatistics};
use waybill_store::statistics::{Interval, Statistics};

use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::card;
use crate::widgets::chart::{Series, bars};
use crate::widgets::text::{duration, number};

pub(super) async fn page(visit: &Visit<'_>) -> Result<Page> {
    let periods = [
        ("1h", "Hour", Period::Hour, "%R"),
        ("24h", "Day", Period::Day, "%a %R"),
        ("30d", "Month", Period::Month, "%-d %b, %R"),
    ];
    let (since, _, period, format) =
        periods.into_iter().find(|one| visit.parameter("period").as_deref() == Some(one.0)).unwrap_or(periods[1]);
    let statistics = visit.ask(ShowStatistics { period }).await?;
    let body = html! {
        div.heading {
            h1 { "Charts" }
            nav.tabs aria-label="Period" { @for (key, name, ..) in periods { a href=(visit.link("/charts", &[("period", key)])) aria-current=[(key == since).then_some("true")] { (name) } } }
        }
        div #charts.stack data-live {
            (counts(visit, &statistics, since))
            div.columns { (charts(visit, &statistics.intervals, format)) }
        }
    };
    Ok(Page::new("Charts", body).live(10))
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
        (card("Jobs, by when they were created", &bars(&labels, &throughput, true, |count| format!("{count:.0}"))))
        (card("Time from due to published", &bars(&labels, &durations, false, duration)))
    }
}
