//! How files and days stand, in colours that only repeat their words.

use maud::{Markup, html};
use waybill_operations::owed::last_days::LastDays;
use waybill_operations::owed::states::{FileState, Verdict, label};

use crate::visit::Visit;

pub const fn tone_of_state(state: FileState) -> &'static str {
    match state {
        FileState::Contradicted | FileState::Failed | FileState::Rejected | FileState::Missing => "bad",
        FileState::RowsRefused
        | FileState::RowsOwed
        | FileState::Unknown
        | FileState::Overdue
        | FileState::Replacing => "warn",
        FileState::Sending | FileState::RowsToFollow | FileState::Waiting => "busy",
        FileState::Delivered => "good",
        FileState::Planned
        | FileState::RowsSettled
        | FileState::NothingToSend
        | FileState::Dismissed
        | FileState::Canceled => "idle",
    }
}

pub const fn tone_of_day(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::WentWrong => "bad",
        Verdict::Unfinished => "busy",
        Verdict::Delivered => "good",
        Verdict::NothingSent => "idle",
    }
}

pub fn state_badge(state: FileState) -> Markup {
    html! { span.badge.(tone_of_state(state)) { (label(state)) } }
}

/// Formats a date such as `2026-12-24`.
pub fn date(text: &str, format: &str) -> String {
    text.parse::<jiff::civil::Date>().map_or(text.to_owned(), |date| date.strftime(format).to_string())
}

/// What a strip shows, in words.
pub fn days_gone_wrong(last: &LastDays) -> String {
    match last.days.iter().filter(|day| day.verdict == Verdict::WentWrong).count() {
        0 => "No day has a file that went wrong.".to_owned(),
        1 => "1 day has a file that went wrong.".to_owned(),
        days => format!("{days} days have files that went wrong."),
    }
}

/// A bar for each of a destination's last days, which leads to that day. A day that went wrong is taller than the others.
pub fn strip(visit: &Visit<'_>, last: &LastDays) -> Markup {
    let destination = last.destination.to_string();
    html! {
        div.strip role="group" aria-label="The last 30 days" {
            @for day in &last.days {
                @let words = format!("{}: {}", date(&day.date, "%a %-d %b"), day.headline);
                // Only the days that went wrong are stops for the keyboard, which would otherwise need 30 for each partner.
                a.(tone_of_day(day.verdict)) href=(visit.link("/", &[("date", &day.date), ("destination", &destination)]))
                    title=(words) aria-label=(words) tabindex=[(day.verdict != Verdict::WentWrong).then_some("-1")] {}
            }
        }
    }
}
