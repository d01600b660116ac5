//! The widgets that several pages share.

pub mod chart;
mod commands;
pub mod days;
pub mod form;
pub mod selection;
pub mod table;
pub mod text;

use maud::{Html, html};
use waybill_operations::attention::states::Badge;
use waybill_operations::destinations::{DISABLED, status_word};
use waybill_operations::text::words::sentence;
use waybill_remote::{Finding, FindingStatus};

use crate::visit::{Result, Visit};

pub fn card(title: &str, body: &Html) -> Html {
    html! { section.card { h2 { (title) } (body) } }
}

/// The state of a job by itself, of a destination, of a host or of a finding. The colour only repeats the word.
pub fn badge(state: &str) -> Html {
    let (tone, word) = match state {
        "ready" | "running" | "agrees" => ("good", state),
        DISABLED | "paused" => ("warn", status_word(state)),
        "needs attention" | "query fails" | "jobs wait" | "silent" | "contradicts" | "refused" => ("bad", state),
        _ => ("idle", state),
    };
    let other = || html! { span.badge.(tone) { (sentence(word).trim_end_matches('.')) } };
    Badge::of_status(state).map_or_else(other, days::state_badge)
}

/// Wraps content whose every read is recorded in the audit log, for a page that refreshes itself.
///
/// A refresh lists the parts that the browser already has, and those are not read again. So `id` must change when the
/// content does.
pub async fn audited(visit: &Visit<'_>, id: &str, read: impl Future<Output = Result<Html>>) -> Html {
    let content = if is_shown(visit, id) {
        html! {}
    } else {
        read.await.unwrap_or_else(|error| text::refusal(visit, error))
    };
    html! { div id=(id) data-audited { (content) } }
}

/// True if this is a refresh, and the browser already has the [`audited`] part with this id.
pub fn is_shown(visit: &Visit<'_>, id: &str) -> bool {
    visit.parameters.iter().any(|(name, value)| name == "shown" && value == id)
}

/// A field that searches at the page `action`, and completes `terms`.
pub fn search_field(
    visit: &Visit<'_>,
    action: &str,
    (label, example): (&str, &str),
    value: &str,
    terms: &[String],
) -> Html {
    html! {
        form.search role="search" action=(action) {
            input #search name="q" value=(value) aria-label=(label) placeholder=(example)
                autocomplete="off" autocapitalize="off" spellcheck="false" role="combobox" aria-autocomplete="list" aria-expanded="false" aria-controls="completions"
                data-terms=(serde_json::json!(terms));
            input type="hidden" name="tenant" value=[visit.named_tenant()];
            button { "Search" }
            ul #completions role="listbox" aria-label="Completions" hidden {}
        }
    }
}

pub fn copyable(text: &str) -> Html {
    html! { div.copyable { blockquote { (text) } button type="button" data-copy aria-live="polite" { "Copy" } } }
}

pub fn findings(visit: &Visit<'_>, all: &[Finding]) -> Html {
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
