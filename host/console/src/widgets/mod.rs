//! What several pages are made of.

mod advice;
pub mod chart;
pub mod days;
pub mod form;
pub mod selection;
pub mod table;
pub mod text;

use maud::{Markup, html};
use waybill_operations::destinations::status_word;
use waybill_remote::{Finding, FindingStatus};

use crate::visit::Visit;

pub fn card(title: &str, body: &Markup) -> Markup {
    html! { section.card { h2 { (title) } (body) } }
}

/// A job's or a destination's state. The colour only repeats the word.
pub fn badge(state: &str) -> Markup {
    let (word, reason) = state.split_once('/').unwrap_or((state, ""));
    let (tone, word) = match word {
        "Completed" | "ready" | "running" | "agrees" => ("good", word),
        "OutcomeUnknown" => ("warn", "Outcome unknown"),
        "disabled" | "paused" => ("warn", status_word(word)),
        "Failed" | "needs attention" | "silent" | "contradicts" | "refused" => ("bad", word),
        "Running" | "Delivering" => ("busy", word),
        _ => ("idle", word),
    };
    html! { span.badge.(tone) { (word) @if !reason.is_empty() { ": " (text::spaced(reason)) } } }
}

pub fn copyable(text: &str) -> Markup {
    html! { div.copyable { blockquote { (text) } button type="button" data-copy aria-live="polite" { "Copy" } } }
}

pub fn findings(visit: &Visit<'_>, all: &[Finding]) -> Markup {
    let order = [
        (FindingStatus::Contradicts, "contradicts"),
        (FindingStatus::Agrees, "agrees"),
        (FindingStatus::NotShown, "unverified"),
        (FindingStatus::Noted, "note"),
    ];
    html! {
        ul.rows {
            @for (standing, word) in order {
                @for finding in all.iter().filter(|finding| finding.stands == standing) {
                    li {
                        div { b { (finding.about) } ": " (text::prose(visit, &finding.sentence)) @if let Some(next) = &finding.next { small { (text::prose(visit, next)) } } }
                        (badge(word))
                    }
                }
            }
        }
    }
}
