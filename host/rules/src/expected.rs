//! The times at which a destination expects a file whose job another program creates.

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use uuid::Uuid;

use crate::calendar::{DestinationCalendar, OnDayOff};
use crate::schedule::{DayOff, Schedule, duration, one_pattern_or_a_list};
use crate::zone::Zone;

/// `[destination.expected]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectedFiles {
    /// The times by which a file is due, written as for a schedule.
    #[serde(deserialize_with = "one_pattern_or_a_list")]
    pub cron: String,
    pub time_zone: Option<Zone>,
    #[serde(default)]
    pub days_off: Vec<DayOff>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_day_off: Option<OnDayOff>,
    /// A copy of the destination's calendar, so that the stored definition alone says when files are due.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub calendar: Option<DestinationCalendar>,
    /// How long before a due time a job counts for it.
    pub window: Option<String>,
}

/// One file that is expected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpectedFile {
    pub due_at: OffsetDateTime,
    /// A job that starts after this time, and before the next file's `counts_from`, counts as this file.
    pub counts_from: OffsetDateTime,
}

impl ExpectedFiles {
    /// Fails with the key of the table that is wrong, and why.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        if self.window.as_deref().is_some_and(|window| duration(window).is_none()) {
            return Err(("window", "write `window` as a duration of up to a year, such as \"20h\"".to_owned()));
        }
        self.times().check(Uuid::nil(), None)
    }

    /// The first file that is due after this time.
    pub fn next_after(&self, time: OffsetDateTime) -> Option<ExpectedFile> {
        let times = self.times();
        let due_at = times.after(time).next()?;
        let gap = due_at - times.latest_through(time).unwrap_or(time);
        let window = self.window.as_deref().and_then(duration).map_or(gap / 2, |window| window.min(gap));
        Some(ExpectedFile { due_at, counts_from: due_at - window })
    }

    /// A schedule that runs at the due times.
    pub fn times(&self) -> Schedule {
        Schedule {
            name: "expected".to_owned(),
            cron: self.cron.clone(),
            time_zone: self.time_zone.clone(),
            days_off: self.days_off.clone(),
            on_day_off: self.on_day_off,
            calendar: self.calendar.clone(),
            ..Schedule::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    fn expected(more: &str) -> ExpectedFiles {
        toml::from_str(&format!("cron = '0 6 * * MON-FRI'\ndays_off = ['12-24', '12-25']\n{more}")).unwrap()
    }

    #[test]
    fn a_job_counts_for_the_nearest_due_time_unless_a_window_is_set() {
        let after_wednesday = |more| expected(more).next_after(datetime!(2026-12-23 6:00 UTC)).unwrap();
        let due_at = datetime!(2026-12-28 6:00 UTC);
        assert_eq!(after_wednesday(""), ExpectedFile { due_at, counts_from: datetime!(2026-12-25 18:00 UTC) });
        assert_eq!(after_wednesday("window = '2h'").counts_from, datetime!(2026-12-28 4:00 UTC));
        // No job counts for two files.
        assert_eq!(after_wednesday("window = '30d'").counts_from, datetime!(2026-12-23 6:00 UTC));
    }

    #[test]
    fn a_wrong_key_is_named() {
        assert_eq!(expected("window = '08:00'").check().unwrap_err().0, "window");
        assert_eq!(ExpectedFiles { cron: "6:00".to_owned(), ..expected("") }.check().unwrap_err().0, "cron");
    }
}
