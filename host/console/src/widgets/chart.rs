//! Bars as SVG. Screen readers skip them, so a page must also have their figures as text.

use maud::{Html, html};

use super::text::{duration, number};

pub struct Series {
    pub name: &'static str,
    pub tone: &'static str,
    pub values: Vec<Option<f64>>,
}

/// The time that one bar covers.
pub struct Slot {
    /// Its start, for the tooltip and the table.
    pub label: String,
    /// What the axis says below it, if it starts at a round time.
    pub tick: Option<String>,
}

/// What the height of a bar measures.
#[derive(Clone, Copy)]
pub enum Measure {
    /// The series add up, so they are stacked.
    Count,
    /// The series are drawn over each other, in their order.
    Seconds,
}

impl Measure {
    fn shown(self, value: f64) -> String {
        match self {
            Self::Count => format!("{value:.0}").parse().map_or_default(number),
            Self::Seconds => duration(value),
        }
    }

    /// Round values at equal distances with their labels, from zero to the first one that is not below `highest`.
    fn ticks(self, highest: f64) -> Vec<(f64, String)> {
        const MOST_STEPS: u32 = 5;
        let (unit, name, least_step) = match (self, highest) {
            (Self::Count, _) => (1.0, "", 1.0),
            (Self::Seconds, ..=0.5) => (0.001, " ms", 1.0),
            (Self::Seconds, ..120.0) => (1.0, " s", 0.1),
            (Self::Seconds, ..7200.0) => (60.0, " min", 1.0),
            (Self::Seconds, ..172_800.0) => (3600.0, " h", 1.0),
            (Self::Seconds, _) => (86_400.0, " d", 1.0),
        };
        let reaches = |step: f64, steps: u32| step * f64::from(steps) * unit >= highest;
        let mut round = (0..20).flat_map(|power| [1.0, 2.0, 5.0].map(|digit| digit * least_step * 10_f64.powi(power)));
        let step = round.find(|step| reaches(*step, MOST_STEPS)).unwrap_or(highest);
        let steps = (1..MOST_STEPS).find(|steps| reaches(step, *steps)).unwrap_or(MOST_STEPS);
        let label = |value: f64| if step < 1.0 { format!("{value:.1}") } else { Self::Count.shown(value) };
        let above_zero =
            (1..=steps).map(|index| step * f64::from(index)).map(|value| (value * unit, label(value) + name));
        std::iter::once((0.0, "0".to_owned())).chain(above_zero).collect()
    }
}

/// Bars over time, with the same figures as a table. `caption` says what one bar shows.
pub fn bars(caption: &str, slots: &[Slot], series: &[Series], measure: Measure) -> Html {
    let (stacked, shown) = (matches!(measure, Measure::Count), |value| measure.shown(value));
    let labels: Vec<_> = slots.iter().map(|slot| &slot.label).collect();
    let value = |one: &Series, at: usize| one.values.get(at).copied().flatten();
    let top = |index: usize, at| {
        series
            .iter()
            .take(index + 1)
            .skip(if stacked { 0 } else { index })
            .filter_map(|one| value(one, at))
            .sum::<f64>()
    };
    let highest =
        (0..labels.len()).flat_map(|at| (0..series.len()).map(move |index| top(index, at))).fold(0.0, f64::max);
    if highest <= 0.0 {
        return html! { p.empty { "Nothing in this period." } };
    }
    let ticks = measure.ticks(highest);
    let percent = |value: f64| value / ticks.last().map_or(highest, |(top, _)| *top) * 100.0;
    html! {
        div.chart aria-hidden="true" {
            span.caption { (caption) }
            div.scale { @for (_, label) in ticks.iter().rev() { span { (label) } } }
            svg.plot viewBox={ "0 0 " (labels.len() * 10) " 100" } preserveAspectRatio="none" {
                @for (value, _) in ticks.iter().skip(1) { @let y = format!("{:.2}", 100.0 - percent(*value)); line x2="100%" y1=(y) y2=(y) {} }
                @for (index, one) in series.iter().enumerate() { @for (at, label) in labels.iter().enumerate() {
                    @if let Some(own) = value(one, at).filter(|own| *own > 0.0) {
                        // A single failure among thousands of jobs must still be visible.
                        @let height = percent(own).max(1.0);
                        rect.(one.tone) x=(at * 10 + 1) width="8" y=(format!("{:.2}", 100.0 - percent(top(index, at) - own) - height)) height=(format!("{height:.2}")) {
                            title { (label) ", " (one.name) ": " (shown(own)) }
                        }
                    }
                } }
            }
            (time_axis(slots))
            div.legend { @for one in series { span { i.(one.tone) {} (one.name) } } }
        }
        details {
            summary { "As a table" }
            table {
                thead { tr { th { "From" } @for one in series { th.number { (one.name) } } } }
                @for (at, label) in labels.iter().enumerate() { tr { td { (label) } @for one in series { td.number { (value(one, at).map_or_default(shown)) } } } }
            }
        }
    }
}

/// It has no `viewBox`, so its text keeps its size at any width.
fn time_axis(slots: &[Slot]) -> Html {
    html! { svg.axis { @for (at, slot) in slots.iter().enumerate() { @if let Some(tick) = &slot.tick {
        @let permille = (at * 1000 + 500) / slots.len();
        @let x = format!("{}.{}%", permille / 10, permille % 10);
        line x1=(x) x2=(x) y2="4" {}
        text x=(x) y="18" text-anchor=(if permille > 960 { "end" } else { "middle" }) { (tick) }
    } } } }
}

#[expect(clippy::cast_precision_loss, reason = "it only gives a bar its length")]
pub const fn length(count: u64) -> f64 {
    count as f64
}

/// One bar with a part for each tone and count. A single row among millions still gets a visible part.
pub fn stacked(parts: impl Iterator<Item = (&'static str, u64)>) -> Html {
    let parts: Vec<_> = parts.filter(|(_, count)| *count > 0).collect();
    let all: u64 = parts.iter().map(|(_, count)| count).sum();
    let width = |count: u64| (count * 1000 / all).max(12);
    let mut end = 0;
    html! { @if all > 0 {
        svg.progress viewBox={ "0 0 " (parts.iter().map(|(_, count)| width(*count)).sum::<u64>()) " 1" } preserveAspectRatio="none" aria-hidden="true" {
            @for (tone, count) in parts { rect.(tone) x=({ end += width(count); end - width(count) }) width=(width(count)) height="1" {} }
        }
    } }
}

/// One bar among others that lie below each other. The bar of a negative value points to the left.
pub fn level(tone: &str, value: f64, all: &[f64]) -> Html {
    let (least, most) = (all.iter().copied().fold(0.0, f64::min), all.iter().copied().fold(0.0, f64::max));
    let percent = |part: f64| if most > least { part / (most - least) * 100.0 } else { 0.0 };
    html! { svg.level aria-hidden="true" {
        rect.(tone) x=(format!("{:.1}%", percent(value.min(0.0) - least).min(99.0))) width=(format!("{:.1}%", percent(value.abs()).max(1.0))) height="100%" rx="2" {}
    } }
}

/// Bars over time that fit into a cell of a table. Each has its place, its value and its tooltip. `least_top` keeps
/// values that are all small from filling the height.
pub fn small_bars(tone: &str, places: usize, least_top: f64, values: &[(usize, f64, String)]) -> Html {
    let top = values.iter().map(|(_, value, _)| *value).fold(least_top, f64::max);
    html! { svg.small-bars viewBox={ "0 0 " (places * 10) " 100" } preserveAspectRatio="none" aria-hidden="true" {
        @for (place, value, words) in values {
            @let height = (value / top * 100.0).max(6.0);
            rect.(tone) x=(place * 10 + 1) width="8" y=(format!("{:.1}", 100.0 - height)) height=(format!("{height:.1}")) { title { (words) } }
        }
    } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_has_round_values_and_reaches_the_highest_bar() {
        for (measure, highest, labels) in [
            (Measure::Count, 1.0, "0, 1"),
            (Measure::Count, 7.0, "0, 2, 4, 6, 8"),
            (Measure::Count, 2317.0, "0, 500, 1,000, 1,500, 2,000, 2,500"),
            (Measure::Seconds, 0.13, "0, 50 ms, 100 ms, 150 ms"),
            (Measure::Seconds, 1.3, "0, 0.5 s, 1.0 s, 1.5 s"),
            (Measure::Seconds, 2000.0, "0, 10 min, 20 min, 30 min, 40 min"),
            (Measure::Seconds, 200_000.0, "0, 1 d, 2 d, 3 d"),
        ] {
            let (values, found): (Vec<_>, Vec<_>) = measure.ticks(highest).into_iter().unzip();
            assert_eq!(found.join(", "), labels);
            assert!(values.last().is_some_and(|top| *top >= highest), "{labels}");
        }
    }
}
