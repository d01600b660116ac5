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
        Some(format!(
            "the calendar's file has no date after {last}, so a job that needs a later working day waits, and schedules \
             also run on later holidays; add the days off from {} on to the file",
            last + 1
        ))
    }

    /// The calendar in which a job counts working days. It refuses to count beyond its last year.
    pub fn for_jobs(&self) -> Calendar {
        self.days_off.clone().ending_with(self.last_year)
    }
}

/// Says why a job waits that needs a working day after the calendar's last year, and what to do.
pub fn end_of_calendar(last_year: i32) -> String {
    format!(
        "The destination's calendar ends with {last_year}, and the job needs a later working day. Add the days off from {} \
         on to the calendar's file, and the job goes on by itself.",
        last_year + 1
    )
}

/// What becomes of a run that falls on a day off.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnDayOff {
    /// A run moves to a working day of its month if its pattern has no other day in that month. Others are skipped.
    #[default]
    Auto,
    /// There is no run, and the next one covers its period.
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
            Self::Auto => "on a day off, a monthly run moves to a working day of its month",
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
        assert!(calendar.warning(datetime!(2026-11-03 0:00 UTC)).unwrap().contains("after 2026"));
    }

    #[test]
    fn a_job_is_refused_only_the_days_that_the_calendar_cannot_know() {
        let days_off = Calendar::new(["saturday", "sunday", "01-01"]);
        let calendar = DestinationCalendar { days_off, last_year: Some(2026) }.for_jobs();
        assert_eq!(calendar.add_working_days("2026-12-30", 1).as_deref(), Ok("2026-12-31"));
        assert_eq!(calendar.add_working_days("2027-01-04", -1).as_deref(), Ok("2026-12-31"));
        assert_eq!(calendar.is_working_day("2027-01-02"), Ok(false));
        assert!(calendar.add_working_days("2026-12-31", 1).unwrap_err().contains(Calendar::ENDED));
        assert!(calendar.is_working_day("2027-01-04").unwrap_err().contains(Calendar::ENDED));
    }
}
