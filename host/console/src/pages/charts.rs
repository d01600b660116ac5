//! The charts: how many jobs are in each state, how long they take, and each partner's rows and delays.

use std::collections::BTreeMap;

use maud::{Html, html};
use waybill_api::requests::overview::{Period, ShowStatistics};
use waybill_operations::jobs::search::for_states;
use waybill_operations::text::words::counted;
use waybill_rules::status::delivery::DeliveryStatus::{
    self, Closed, Delivered, Disputed, Failed, Incomplete, NeedsApproval, OutcomeUnknown, Overdue, Refused, Sending,
    Waiting,
};
use waybill_rules::zone::Zone;
use waybill_store::Timestamp;
use waybill_store::statistics::{DestinationStatistics, Interval, MOST_DESTINATIONS, Statistics};

use crate::layout::Page;
use crate::visit::{Result, Visit};
use crate::widgets::card;
use crate::widgets::chart::{Measure, Series, Slot, bars, length, small_bars};
use crate::widgets::table::{Cell, Table};
use crate::widgets::text::{duration, number};

/// A delay fills the height of its chart only from this many seconds on, so that a punctual partner's bars are flat.
const NOTABLE_DELAY: f64 = 900.0;

pub(super) async fn page(visit: &Visit<'_>) -> Result<Page> {
    let periods = [
        ("1h", "Hour", Period::Hour, "2 minutes"),
        ("24h", "Day", Period::Day, "hour"),
        ("30d", "Month", Period::Month, "day"),
    ];
    let (since, _, period, step) =
        periods.into_iter().find(|one| visit.parameter("period").as_deref() == Some(one.0)).unwrap_or(periods[1]);
    let zone = &visit.preferences.zone;
    let statistics = visit.ask(ShowStatistics { period, time_zone: Some(zone.name().to_owned()) }).await?;
    let slots: Vec<_> = statistics.intervals.iter().map(|one| slot(period, one.start, zone)).collect();
    let labels: Vec<_> = slots.iter().map(|slot| slot.label.clone()).collect();
    let body = html! {
        div.heading {
            h1 { "Charts" }
            nav.tabs aria-label="Period" { @for (key, name, ..) in periods { a href=(visit.link("/charts", &[("period", key)])) aria-current=[(key == since).then_some("true")] { (name) } } }
        }
        div #charts.stack data-live {
            (counts(visit, &statistics, since))
            div.columns { (charts(&statistics.intervals, &slots, step)) }
            (card("Delivered to each partner", &partners(visit, &statistics.destinations, &labels)))
            small { "Times are in " (zone.name()) "." }
        }
    };
    Ok(Page::new("Charts", body).live(10))
}

/// The axis has at most six labels, which fit on a phone.
fn slot(period: Period, start: Timestamp, zone: &Zone) -> Slot {
    let start = zone.at(start.0);
    let written = |format: &str| start.strftime(format).to_string();
    let (label, tick) = match period {
        Period::Hour => ("%R", (start.minute() % 10 == 0).then_some("%R")),
        Period::Day if start.hour() == 0 => ("%a %R", Some("%-d %b")),
        Period::Day => ("%a %R", (start.hour() % 6 == 0).then_some("%R")),
        Period::Month => ("%-d %b", (start.weekday().to_monday_zero_offset() == 0).then_some("%-d %b")),
    };
    Slot { label: written(label), tick: tick.map(written) }
}

fn count(all: &BTreeMap<DeliveryStatus, u32>, states: &[DeliveryStatus]) -> u32 {
    states.iter().filter_map(|state| all.get(state)).sum()
}

fn counts(visit: &Visit<'_>, statistics: &Statistics, since: &str) -> Html {
    let start = statistics.intervals.first().map(|first| visit.preferences.zone.at(first.start.0));
    let start = start.map_or(since.to_owned(), |start| start.strftime("%Y-%m-%dT%R").to_string());
    let tile = |name: &str, count: u32, search: String, when: String| {
        html! { a.tile href=(visit.search_link(&search)) { (name) b { (number(count.into())) } small { (when) } } }
    };
    let open = |name, states| tile(name, count(&statistics.open_states, states), for_states(states), "now".to_owned());
    let ended = |state: DeliveryStatus| {
        let all = statistics.intervals.iter().map(|one| count(&one.states, &[state])).sum();
        tile(state.name(), all, format!("{} since:{start}", for_states(&[state])), format!("last {since}"))
    };
    html! {
        div.tiles {
            (ended(Delivered))
            (ended(Closed))
            @for state in &[Waiting, Sending, NeedsApproval, OutcomeUnknown, Incomplete, Overdue, Failed] { (open(state.name(), std::slice::from_ref(state))) }
            (open("Refused or disputed", &[Refused, Disputed]))
            @if let Some(oldest) = &statistics.oldest_queued {
                a.tile href=(visit.job_link(oldest.job)) { "Longest wait" b { (duration(oldest.seconds)) } small { "since it was due" } }
            } @else { div.tile { "Longest wait" b { "–" } small { "none is due" } } }
        }
    }
}

/// `step` is the time that one bar covers.
fn charts(intervals: &[Interval], slots: &[Slot], step: &str) -> Html {
    let series = |name, tone, value: &dyn Fn(&Interval) -> Option<f64>| Series {
        name,
        tone,
        values: intervals.iter().map(value).collect(),
    };
    let states =
        |name, tone, states: &[DeliveryStatus]| series(name, tone, &|one| Some(count(&one.states, states).into()));
    let throughput = [
        states("Delivered", "good", &[Delivered]),
        states("Failed, overdue, refused or disputed", "bad", &[Failed, Overdue, Refused, Disputed]),
        states("Outcome unknown or incomplete", "warn", &[OutcomeUnknown, Incomplete]),
        states("Other", "idle", &[NeedsApproval, Sending, Waiting, Closed]),
    ];
    let durations = [
        series("95th percentile", "idle", &|one| one.p95_seconds),
        series("Median", "busy", &|one| one.median_seconds),
    ];
    html! {
        (card("Jobs, by when they were created", &bars(&format!("Jobs per {step}"), slots, &throughput, Measure::Count)))
        (card("Time from due to delivered", &bars(&format!("Delay, with one bar per {step}"), slots, &durations, Measure::Seconds)))
    }
}

fn partners(visit: &Visit<'_>, all: &[DestinationStatistics], labels: &[String]) -> Html {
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
                "The bars run from " (label(0)) " until now, and each partner has its own scale. A delay counts from when the file was due."
                @if all.len() >= usize::from(MOST_DESTINATIONS) { " These are the " (MOST_DESTINATIONS) " partners with the longest delays." }
            }
            details #partner-figures { summary { "As a table" } (Table::new(["Partner", "From", "Rows", "Longest delay"], figures).markup("")) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_axis_names_round_times_of_the_visitors_clock() {
        let berlin = Zone::try_from("Europe/Berlin".to_owned()).unwrap();
        for (period, start, tick) in [
            (Period::Hour, "2027-01-05T05:10:00Z", Some("06:10")),
            (Period::Hour, "2027-01-05T05:12:00Z", None),
            (Period::Day, "2027-01-04T23:00:00Z", Some("5 Jan")),
            (Period::Day, "2027-01-05T05:00:00Z", Some("06:00")),
            (Period::Day, "2027-01-05T06:00:00Z", None),
            (Period::Month, "2027-01-03T23:00:00Z", Some("4 Jan")),
            (Period::Month, "2027-01-04T23:00:00Z", None),
        ] {
            let found = slot(period, Timestamp::try_from(start.to_owned()).unwrap(), &berlin);
            assert_eq!(found.tick.as_deref(), tick, "{start}");
        }
    }
}
