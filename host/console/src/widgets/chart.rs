//! Bars over time, as SVG, with the same figures as a table.

use maud::{Markup, html};

pub struct Series {
    pub name: &'static str,
    pub tone: &'static str,
    pub values: Vec<Option<f64>>,
}

/// Series are stacked, or else drawn over each other in their order.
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
