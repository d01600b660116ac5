//! Shows the status of files and days. A colour never carries information that the text lacks.

use maud::{Html, html};
use uuid::Uuid;
use waybill_operations::attention::last_days::LastDays;
use waybill_operations::attention::states::{Badge, Tone, Verdict, tone_of_day};
use waybill_operations::text::titles;
use waybill_store::Timestamp;

use crate::visit::Visit;

/// The class of the style sheet that has this colour.
pub const fn class(tone: Tone) -> &'static str {
    match tone {
        Tone::Bad => "bad",
        Tone::Warn => "warn",
        Tone::Busy => "busy",
        Tone::Good => "good",
        Tone::Idle => "idle",
    }
}

pub fn state_badge(badge: Badge) -> Html {
    html! { span.badge.(class(badge.tone)) { (badge.word) } }
}

/// What a delivery is called, after the name of its destination.
pub fn called(visit: &Visit<'_>, key: &str, created: Timestamp) -> String {
    titles::name(key, created.0, &visit.preferences.zone, waybill_telemetry::wall_clock())
}

/// A delivery in a table: its title as a link to the job, and a line below it, such as the file's name.
pub fn delivery(visit: &Visit<'_>, job: Uuid, destination: &str, called: &str, below: &str) -> Html {
    html! {
        a.delivery id={ "job-" (job) } href=(visit.job_link(job)) { b { (destination) } ", " (called) }
        @if !below.is_empty() { small { (below) } }
    }
}

/// Formats a date such as `2026-12-24`.
pub fn date(text: &str, format: &str) -> String {
    text.parse::<jiff::civil::Date>().map_or(text.to_owned(), |date| date.strftime(format).to_string())
}

/// The text equivalent of a [`strip`].
pub fn days_gone_wrong(last: &LastDays) -> String {
    match last.days.iter().filter(|day| day.verdict == Verdict::WentWrong).count() {
        0 => "No file needs attention.".to_owned(),
        1 => "1 day has a file that needs attention.".to_owned(),
        days => format!("{days} days have files that need attention."),
    }
}

/// A bar for each of a destination's last days, which leads to that day. A day that went wrong is taller than the others.
pub fn strip(visit: &Visit<'_>, last: &LastDays) -> Html {
    let destination = last.destination.to_string();
    html! {
        div.strip role="group" aria-label="The last 30 days" {
            @for day in &last.days {
                @let words = format!("{}: {}", date(&day.date, "%a %-d %b"), day.headline);
                // Only the days that went wrong are stops for the keyboard, which would otherwise need 30 for each partner.
                a.(class(tone_of_day(&day.counts))) href=(visit.link("/", &[("date", &day.date), ("destination", &destination)]))
                    title=(words) aria-label=(words) tabindex=[(day.verdict != Verdict::WentWrong).then_some("-1")] {}
            }
        }
    }
}
