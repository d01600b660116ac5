//! The cards that show the findings of `waybill doctor`, and the status of the mail and chat channels.

use maud::{Html, html};
use serde_json::json;
use waybill_api::requests::installation::SnoozeFindings;
use waybill_api::requests::notifications::TestChannel;
use waybill_operations::doctor::Diagnosis;
use waybill_operations::explain::Mention;
use waybill_rules::attention::AttentionKind;

use crate::visit::Visit;
use crate::widgets::card;
use crate::widgets::form::Form;
use crate::widgets::text::{prose, time};

/// How many findings are listed for one check. The home page lists all affected files.
const MOST_FINDINGS: usize = 10;

pub(super) fn findings(visit: &Visit<'_>, checks: &[Diagnosis]) -> Html {
    // The checks cover all tenants, and a link to a job finds its tenant if it names none.
    let mut anywhere = visit.clone();
    anywhere.span_tenants();
    let name = |check: &Diagnosis| check.check.code().replace('_', " ");
    let body = html! {
        @if checks.iter().all(|check| check.findings.is_empty() && check.snoozed.is_empty()) { p.note.good { "All checks pass." } }
        ul.rows.needs {
            @for check in checks.iter().filter(|check| !check.findings.is_empty()) { li {
                span.badge.(if check.serious { "bad" } else { "idle" }) { (name(check)) }
                div {
                    @for item in check.items.iter().take(MOST_FINDINGS) {
                        @let own = item.tenant.map_or_else(|| anywhere.clone(), |tenant| visit.within(tenant));
                        p { (prose(&own.mentioning(item.job.map(Mention::job).into_iter().chain(item.answer.map(Mention::answer))), &item.text)) }
                    }
                    @if check.findings.len() > MOST_FINDINGS { p { "There are more." } }
                    @if check.check.can_be_snoozed() { small { (prose(visit, &check.advice)) } }
                }
                @if check.check.can_be_snoozed() { (snooze(check).button(visit)) }
                @else { a.button href=(visit.link("/", &[])) { "Open Today" } }
            } }
            @for check in checks.iter().filter(|check| !check.snoozed.is_empty()) { li {
                span.badge.idle { (name(check)) }
                div { @for one in &check.snoozed {
                    p { (prose(&anywhere, &one.finding)) } small { (one.by) @if let Some(end) = one.end() { " snoozed this until " (time(visit, end)) } @else { " accepted this permanently" } ": " (one.reason) }
                } }
                (Form::new::<SnoozeFindings>("End snooze", json!({ "check": check.check, "expires_in_seconds": 0 }))
                    .means("These findings will raise alerts again.").reason().button(visit))
            } }
        }
    };
    card("Health", &body)
}

fn snooze(check: &Diagnosis) -> Form {
    let times = [("4 hours", 4), ("a day", 24), ("a week", 7 * 24), ("30 days", 30 * 24), ("a year", 365 * 24)];
    Form::new::<SnoozeFindings>("Snooze", json!({ "check": check.check }))
        .means("Silence alerts and notifications for the current findings. New findings are still reported.")
        .with(html! { label { "For" select name="expires_in_seconds" { @for (name, hours) in times { option value=(hours * 3600) selected[hours == 24] { (name) } } (permanently(&check.check)) } } })
        .reason()
}

/// The option of a snooze without an end, if the check allows one.
pub(super) fn permanently(check: &AttentionKind) -> Html {
    html! { @if check.can_be_accepted() { option value="" { "all time" } } }
}

pub(super) fn channels(visit: &Visit<'_>, names: &[String]) -> Html {
    let test = |name| {
        Form::new::<TestChannel>("Send a test message", json!({ "name": name }))
            .means("All recipients of this channel get it.")
    };
    let body = html! {
        @if names.is_empty() { p.note.warn { "Nobody is notified when a delivery fails. Add " code { "[[notify]]" } " to the host's configuration, for mail, Slack or Teams." } }
        ul.rows { @for name in names { li { div { (name) } (test(name).button(visit)) } } }
    };
    card("Mail and chat", &body)
}
