//! A destination's calendar as the database stores it, and what a schedule does on its days off.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};

use crate::placeholders::Calendar;

/// People are warned this long before the dates of a calendar's file run out.
const WARNING_PERIOD: Duration = Duration::days(60);

/// `[destination.calendar]`, with the dates of its file read.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DestinationCalendar {
    /// The weekend, the table's `days_off` and the file's dates together.
    pub days_off: Calendar,
    /// The last year of which its file has a date.
    pub last_year: Option<i32>,
}

impl DestinationCalendar {
    /// A warning if the dates in the calendar's file have run out, or soon will. The file is assumed to be complete for
    /// each year that it mentions.
    pub fn warning(&self, now: OffsetDateTime) -> Option<String> {
        let last = self.last_year.filter(|last| *last < now.saturating_add(WARNING_PERIOD).year())?;
        let (next, count) = (last + 1, if last < now.year() { "count" } else { "will count" });
        Some(format!(
            "the calendar's file has no date after {last}, so later holidays {count} as working days; add the days off from {next} on to the file"
        ))
    }
}

/// What becomes of a run that falls on a day off.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnDayOff {
    /// There is no run, and the next one covers its period.
    #[default]
    Skip,
    /// It moves to the same time on the working day before.
    Before,
    /// It moves to the same time on the working day after.
    After,
    /// It takes place, whatever the destination's calendar says.
    Run,
}

impl OnDayOff {
    /// The words that follow a cron pattern.
    pub const fn in_words(self) -> &'static str {
        match self {
            Self::Skip => "not on days off",
            Self::Before => "on a day off, the working day before",
            Self::After => "on a day off, the working day after",
            Self::Run => "also on the calendar's days off",
        }
    }
}

/// Reads `2026-12-25`, or `12-25` for every year.
pub fn is_day_off(text: &str) -> bool {
    let is_date = |text: &str| text.parse::<jiff::civil::Date>().is_ok_and(|date| date.to_string() == text);
    is_date(text) || is_date(&format!("2000-{text}"))
}

impl Serialize for Calendar {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.days_off())
    }
}

impl<'de> Deserialize<'de> for Calendar {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<String>::deserialize(deserializer).map(Self::new)
    }
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn the_warning_comes_two_months_before_the_files_last_year_ends() {
        let calendar = DestinationCalendar { days_off: Calendar::default(), last_year: Some(2026) };
        assert_eq!(calendar.warning(datetime!(2026-11-01 0:00 UTC)), None);
        assert!(calendar.warning(datetime!(2026-11-03 0:00 UTC)).unwrap().contains("will count"));
        assert!(calendar.warning(datetime!(2027-05-01 0:00 UTC)).unwrap().contains("holidays count"));
    }
}
