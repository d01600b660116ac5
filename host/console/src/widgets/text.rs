//! Sentences, times and amounts as a page shows them.

use std::cmp::Reverse;
use std::sync::LazyLock;

use maud::{Html, html};
use regex::Regex;
pub use waybill_operations::text::words::grouped as number;
use waybill_operations::{Action, Input, OperationError, Refusal, RefusalKind, Segment};
use waybill_rules::zone::Zone;
use waybill_store::Timestamp;

use crate::visit::{Link, Visit};

/// Finds what is formatted specially in a sentence: a time, or code.
/// A backtick with [`waybill_rules::shown::LITERAL_MARK`] after it begins no code.
#[expect(clippy::unwrap_used, reason = "a constant, which every page uses")]
static SPECIAL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("([0-9-]{10} [0-9:]{8}Z)|`([^`\u{2060}][^`]*)`").unwrap());

/// Shows a message. It links to the jobs and answers that the page has named with [`Visit::mentioning`].
pub fn prose(visit: &Visit<'_>, text: &str) -> Html {
    let mut end = 0;
    html! {
        @for found in SPECIAL.captures_iter(text) {
            @let whole = found.get_match();
            (linked(&visit.mentions, text.get(std::mem::replace(&mut end, whole.end())..whole.start()).unwrap_or_default()))
            @if let Some(code) = found.get(2) { (super::commands::code(visit, code.as_str())) }
            @else if let Ok(at) = Timestamp::try_from(whole.as_str().replace(' ', "T")) { (time(visit, at)) }
            @else { (whole.as_str()) }
        }
        (linked(&visit.mentions, text.get(end..).unwrap_or_default()))
    }
}

fn linked(links: &[Link], text: &str) -> Html {
    let found = links.iter().filter_map(|link| Some((text.split_once(&link.text)?, link)));
    let first = found.min_by_key(|((before, _), link)| (before.len(), Reverse(link.text.len())));
    let Some(((before, after), link)) = first else { return html! { (text) } };
    html! { (before) a href=(link.to) { (link.words) } (linked(links, after)) }
}

pub fn time(visit: &Visit<'_>, at: Timestamp) -> Html {
    let zone = &visit.preferences.zone;
    html! { time datetime=(zone.rfc_3339(at.0)) { (zone.at(at.0).strftime("%-d %b %Y, %T %Z")) } }
}

/// A time in few words, such as "5 min ago" or "Tue 06:02". Its tooltip has the exact time.
pub fn recent(visit: &Visit<'_>, Timestamp(at): Timestamp) -> Html {
    let (zone, now) = (&visit.preferences.zone, waybill_telemetry::wall_clock());
    let (local, today) = (zone.at(at), zone.at(now).date());
    let words = match ((now - at).whole_minutes(), local.date().duration_until(today).as_hours() / 24) {
        (0, _) if at <= now + std::time::Duration::from_secs(5) => "just now".to_owned(),
        (minutes @ -59..0, _) => format!("in {} min", -minutes),
        (minutes @ 1..60, _) => format!("{minutes} min ago"),
        (_, 0) => local.strftime("today %R").to_string(),
        (_, 1) => local.strftime("yesterday %R").to_string(),
        (_, -1) => local.strftime("tomorrow %R").to_string(),
        (_, 2..7) => local.strftime("%a %R").to_string(),
        _ if local.year() == today.year() => local.strftime("%a %-d %b %R").to_string(),
        _ => local.strftime("%-d %b %Y").to_string(),
    };
    html! { time datetime=(zone.rfc_3339(at)) title=(local.strftime("%A %-d %B %Y, %T %Z")) { (words) } }
}

/// The time of a destination's next file. It lies in the past while that file waits, for example for an approval.
pub fn next_due(visit: &Visit<'_>, at: Timestamp) -> Html {
    html! { @if at.0 < waybill_telemetry::wall_clock() { "now (due " (recent(visit, at)) ")" } @else { (recent(visit, at)) } }
}

/// Shows a time, and beside it the partner's local time if that differs.
pub fn times(visit: &Visit<'_>, at: Timestamp, partner: Option<&Zone>) -> Html {
    let theirs =
        partner.map(|zone| zone.at(at.0)).filter(|theirs| theirs.offset() != visit.preferences.zone.at(at.0).offset());
    html! { (time(visit, at)) @if let Some(theirs) = theirs { " " span.faint { "(" (theirs.strftime("%a %R %Z")) " at the partner)" } } }
}

pub fn duration(seconds: f64) -> String {
    match seconds.max(0.0) {
        short @ ..10.0 => format!("{short:.1} s"),
        ..120.0 => format!("{seconds:.0} s"),
        ..7200.0 => format!("{:.0} min", seconds / 60.0),
        ..172_800.0 => format!("{:.0} h", seconds / 3600.0),
        _ => format!("{:.0} days", seconds / 86_400.0),
    }
}

/// Turns a code such as `NotDelivered` into `not delivered`.
pub fn spaced(code: &str) -> String {
    code.chars()
        .flat_map(|letter| letter.is_uppercase().then_some(' ').into_iter().chain(letter.to_lowercase()))
        .collect::<String>()
        .trim()
        .to_owned()
}

pub fn refusal(visit: &Visit<'_>, error: OperationError) -> Html {
    let Refusal { kind, code, message, details } = error.into();
    // Canceling a job that has already failed is a refusal for the job, but it does stop the delivery.
    let has_stopped = code == "AlreadyEnded"
        && details.contains_key("out_of_standing_orders")
        && !details.contains_key("may_be_sent");
    html! {
        p.note.bad[!has_stopped].good[has_stopped] data-done[has_stopped] {
            b { @match kind {
                _ if has_stopped => "Done. ",
                RefusalKind::TryAgain | RefusalKind::Unavailable => "No result: ",
                RefusalKind::NotFound => "Not found: ",
                RefusalKind::Conflict | RefusalKind::Invalid | RefusalKind::Forbidden => "Not possible: ",
            } }
            @for segment in &message.0 {
                @match segment {
                    Segment::Text(text) => (prose(visit, if text.matches('`').count() % 2 == 1 { text.trim_matches('`') } else { text })),
                    Segment::Input(input) => { "“" (label(*input)) "”" }
                    Segment::Explanation(_) => {}
                    Segment::Action(action) | Segment::NamedAction(action, _) => { @let (to, name) = place_of(visit, action); a href=(to) { (name) } }
                }
            }
        }
    }
}

/// The page that has an action, and what to call that page.
pub fn place_of(visit: &Visit<'_>, action: &Action) -> (String, &'static str) {
    match action {
        Action::Show(job)
        | Action::Explain(job)
        | Action::Watch(job)
        | Action::Look(job)
        | Action::Cancel(job)
        | Action::Dismiss(job)
        | Action::GiveUp { job, .. }
        | Action::ReleaseRows { job, .. }
        | Action::Approve { job, .. }
        | Action::ReleasePosition { job, .. }
        | Action::Adopt(job)
        | Action::Retry(job)
        | Action::Resend(job)
        | Action::ResendRows(job)
        | Action::ReleaseRefusedRows { job, .. }
        | Action::StartNow { job, .. }
        | Action::Edit { job, .. }
        | Action::Reconcile { job, .. }
        | Action::Correct { job, .. }
        | Action::Replace { job, .. } => (visit.job_link(job.id), "Open the job"),
        Action::Create { destination, .. } => {
            (visit.link("/new", &[("destination", &destination.map_or_default(|id| id.to_string()))]), "New job")
        }
        Action::ListJobs { .. } => (visit.link("/jobs", &[]), "Jobs"),
        Action::ListDestinations { .. } => (visit.link("/partners", &[]), "Partners"),
        Action::AnswerQuestion { destination, .. }
        | Action::ConfirmLedger { destination, .. }
        | Action::RunNow { destination, .. } => (visit.tab_link(*destination, "rows"), "Open its rows"),
        Action::ListOwedRows { destination, .. } => {
            (visit.rows_at(&destination.to_string(), "owed"), "List the owed rows")
        }
        Action::CheckServer { destination, .. } => (visit.tab_link(*destination, "setup"), "Check the server"),
        Action::EnableDestination { destination, .. } | Action::ResumeDestination { destination, .. } => {
            (visit.destination_link(*destination), "Open the destination")
        }
        Action::AcceptLoss => (visit.link("/system/database", &[]), "Database"),
    }
}

pub const fn label(input: Input) -> &'static str {
    match input {
        Input::Tenant => "Tenant",
        Input::Destination => "Destination",
        Input::Scope => "Parameters",
        Input::DeliveryKey => "Delivery key",
        Input::IdempotencyKey | Input::RequestId | Input::PlanCode => "this form",
        Input::Reason => "Reason",
        Input::Evidence => "Evidence",
        Input::RecordedOutcome => "State",
        Input::CannotUpload => "Why no earlier attempt can still upload",
        Input::OverwriteAgreement => "The partner's agreement to overwrite",
        Input::FileRemoved => "The partner has removed the file",
        Input::Rows => "Its rows",
        Input::Anyway => "Do it despite the warning",
        Input::Checksum => "Checksum",
        Input::FileOfSet => "File",
        Input::DryRun => "the plan of this form",
        Input::Keys => "the table of rows",
        Input::BuildAnew => "Resend",
        Input::Actor => "Your name",
    }
}

#[cfg(test)]
mod tests {
    use waybill_rules::shown::literal;

    use super::*;

    #[test]
    fn only_our_own_backticks_make_code() {
        let sentence = format!("Reason: {}. See `waybill status`.", literal("run `waybill job resend a`, or a`b"));
        let code: Vec<_> = SPECIAL.captures_iter(&sentence).filter_map(|found| Some(found.get(2)?.as_str())).collect();
        assert_eq!(code, ["waybill status"]);
        assert_eq!(crate::shown::page(&literal("a`b`")), "a`b`");
    }
}
