//! Sentences, times and amounts as a page shows them.

use std::sync::LazyLock;

use maud::{Html, html};
use regex::Regex;
pub use waybill_operations::text::words::grouped as number;
use waybill_operations::{Action, Input, OperationError, Refusal, RefusalKind, Segment};
use waybill_rules::zone::Zone;
use waybill_store::Timestamp;

use crate::visit::Visit;

/// Finds what is formatted specially in a sentence: a time, a job's id, code, or a command that becomes a link.
/// An answer's id or a generated delivery key is left out, and the noun before it becomes the link.
/// A backtick with [`waybill_rules::shown::LITERAL_MARK`] after it begins no code.
#[expect(clippy::unwrap_used, reason = "a constant, which every page uses")]
static SPECIAL: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new("([0-9-]{10} [0-9:]{8}Z)|([Jj]ob |it, |replacement, |replacement of |retry, |retry of )([0-9a-f-]{36})|`([^`\u{2060}][^`]*)`|waybill (?:destination|partner) resume [0-9a-f-]{36} --tenant [0-9a-f-]{36} --as YOU|run: waybill partner check ([0-9a-f-]{36}) --as YOU|answer ([0-9a-f-]{36})|([Dd]elivery|set|a resend|before it),? “?((?:[0-9a-f]{32}|[\\w-]+-[0-9]{8}T[0-9]{6}Z-[0-9a-f]{8})(?:-p[0-9]+|/[\\w-]+)?)\\b”?").unwrap()
});

pub fn prose(visit: &Visit<'_>, text: &str) -> Html {
    let mut end = 0;
    html! {
        @for found in SPECIAL.captures_iter(text) {
            @let (whole, part) = (found.get_match(), |index| found.get(index).map(|part| part.as_str()));
            (text.get(std::mem::replace(&mut end, whole.end())..whole.start()).unwrap_or_default())
            @match (part(1), part(2).zip(part(3)), part(4)) {
                (Some(at), ..) => { @if let Ok(at) = Timestamp::try_from(at.replace(' ', "T")) { (time(visit, at)) } @else { (at) } }
                (_, Some((before, job)), _) => { (before) a href=(visit.job_link(job)) { (job) } }
                (.., Some(code)) => { (super::advice::link_for(visit, code).unwrap_or_else(|| html! { code { (code) } })) }
                _ if part(6).is_some() => { a href=(visit.link(&format!("/answers/{}", part(6).unwrap_or_default()), &[])) { "answer" } }
                _ if part(8).is_some() => { a href=(visit.search_link(part(8).unwrap_or_default())) { (part(7).unwrap_or_default()) } }
                _ => { @if let Some(id) = part(5).and_then(|id| id.parse().ok()) { a href=(visit.tab_link(id, "setup")) { "check the server" } } @else { "resume it." } }
            }
        }
        (text.get(end..).unwrap_or_default())
    }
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
                    Segment::Action(action) => { @let (to, name) = place_of(visit, action); a href=(to) { (name) } }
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
        | Action::ReleaseTurn { job, .. }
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
        Input::IdempotencyKey | Input::RequestId => "this form",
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
        let code: Vec<_> = SPECIAL.captures_iter(&sentence).filter_map(|found| Some(found.get(4)?.as_str())).collect();
        assert_eq!(code, ["waybill status"]);
        assert_eq!(crate::shown::page(&literal("a`b`")), "a`b`");
    }
}
