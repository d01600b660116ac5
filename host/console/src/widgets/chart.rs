//! Bars as SVG. Screen readers skip them, so a page must also have their figures as text.

use maud::{Markup, html};

pub struct Series {
    pub name: &'static str,
    pub tone: &'static str,
    pub values: Vec<Option<f64>>,
}

/// Bars over time, with the same figures as a table. Series are stacked, or else drawn over each other in their order.
pub fn bars(labels: &[String], series: &[Series], stacked: bool, shown: fn(f64) -> String) -> Markup {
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
    html! {
        div.chart aria-hidden="true" {
            div.scale { span { (shown(highest)) } span { "0" } }
            svg viewBox={ "0 0 " (labels.len() * 10) " 100" } preserveAspectRatio="none" {
                @for (index, one) in series.iter().enumerate() { @for (at, label) in labels.iter().enumerate() {
                    @if let Some(own) = value(one, at).filter(|own| *own > 0.0) {
                        rect.(one.tone) x=(at * 10 + 1) width="8" y=(format!("{:.2}", 100.0 - top(index, at) / highest * 100.0)) height=(format!("{:.2}", own / highest * 100.0)) {
                            title { (label) ", " (one.name) ": " (shown(own)) }
                        }
                    }
                } }
            }
            div.axis { @for label in [labels.first(), labels.get(labels.len() / 2), labels.last()].into_iter().flatten() { span { (label) } } }
            div.legend { @for one in series { span { i.(one.tone) {} (one.name) } } }
        }
        details {
            summary { "As a table" }
            table {
                thead { tr { th { "From" } @for one in series { th.number { (one.name) } } } }
                @for (at, label) in labels.iter().enumerate() { tr { td { (label) } @for one in series { td.number { (value(one, at).map(shown).unwrap_or_default()) } } } }
            }
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "it only gives a bar its length")]
pub const fn length(count: u64) -> f64 {
    count as f64
}

/// One bar with a part for each tone and count. A single row among millions still gets a visible part.
pub fn stacked(parts: impl Iterator<Item = (&'static str, u64)>) -> Markup {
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
pub fn level(tone: &str, value: f64, all: &[f64]) -> Markup {
    let (least, most) = (all.iter().copied().fold(0.0, f64::min), all.iter().copied().fold(0.0, f64::max));
    let percent = |part: f64| if most > least { part / (most - least) * 100.0 } else { 0.0 };
    html! { svg.level aria-hidden="true" {
        rect.(tone) x=(format!("{:.1}%", percent(value.min(0.0) - least).min(99.0))) width=(format!("{:.1}%", percent(value.abs()).max(1.0))) height="100%" rx="2" {}
    } }
}

/// Bars over time that fit into a cell of a table. Each has its place, its value and its tooltip. `least_top` keeps
/// values that are all small from filling the height.
pub fn small_bars(tone: &str, places: usize, least_top: f64, values: &[(usize, f64, String)]) -> Markup {
    let top = values.iter().map(|(_, value, _)| *value).fold(least_top, f64::max);
    html! { svg.small-bars viewBox={ "0 0 " (places * 10) " 100" } preserveAspectRatio="none" aria-hidden="true" {
        @for (place, value, words) in values {
            @let height = (value / top * 100.0).max(6.0);
            rect.(tone) x=(place * 10 + 1) width="8" y=(format!("{:.1}", 100.0 - height)) height=(format!("{height:.1}")) { title { (words) } }
        }
    } }
}
