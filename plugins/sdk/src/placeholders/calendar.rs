//! Which days are working days.

use std::collections::BTreeSet;

use super::time::Day;

/// A calendar that has no working day for this long is taken to have none at all.
const MOST_DAYS_OFF: usize = 366;

/// A destination's days off. Every other day is a working day. The default has only Saturday and Sunday off.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Calendar {
    days_off: BTreeSet<String>,
    last_year: Option<i32>,
}

impl Calendar {
    /// Part of the error about a day after the calendar's last year. If a builder's failure contains it, the job waits
    /// for a longer calendar instead of failing. Hosts recognize built plugins by it, so it must never change.
    pub const ENDED: &str = "calendar_ended";

    /// Each day off is a date (`2026-04-03`), a day of every year (`12-25`) or a day of the week (`sunday`).
    pub fn new(days_off: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { days_off: days_off.into_iter().map(Into::into).collect(), last_year: None }
    }

    /// The same calendar, whose holidays are known only up to this year. It fails for a later day, unless that is a
    /// day off in every week or year.
    #[must_use]
    pub fn ending_with(self, last_year: Option<i32>) -> Self {
        Self { last_year, ..self }
    }

    /// The days off, as [`Calendar::new`] takes them.
    pub fn days_off(&self) -> impl Iterator<Item = &str> {
        self.days_off.iter().map(String::as_str)
    }

    /// Says whether a date, or the date of a time, is a working day.
    pub fn is_working_day(&self, time: &str) -> Result<bool, String> {
        self.works_on(Day::of(time)?)
    }

    /// Adds working days to a date or a time, or subtracts them. With 0, the result is the day itself if that is a
    /// working day, and otherwise the next one. A time keeps its time of day and loses its offset.
    pub fn add_working_days(&self, time: &str, days: i16) -> Result<String, String> {
        let mut day = Day::of(time)?;
        let steps = if days == 0 { u16::from(!self.works_on(day)?) } else { days.unsigned_abs() };
        for _ in 0..steps {
            day = self.next_working_day(day, if days < 0 { -1 } else { 1 })?;
        }
        Ok(day.with_time_of(time))
    }

    fn next_working_day(&self, mut day: Day, step: i16) -> Result<Day, String> {
        for _ in 0..=MOST_DAYS_OFF {
            day = day.plus(step)?;
            if self.works_on(day)? {
                return Ok(day);
            }
        }
        Err("the destination's calendar has no working day for more than a year".to_owned())
    }

    fn works_on(&self, day: Day) -> Result<bool, String> {
        let date = day.date();
        let spellings = [date.as_str(), date.get(5..).unwrap_or_default(), day.weekday()];
        let is_off = spellings.iter().any(|one| self.days_off.contains(*one));
        match self.last_year {
            Some(last) if !is_off && date > format!("{last:04}-12-31") => {
                Err(format!("the destination's calendar has no days off after {last} ({})", Self::ENDED))
            }
            _ => Ok(!is_off),
        }
    }
}

impl Default for Calendar {
    fn default() -> Self {
        Self::new(["saturday", "sunday"])
    }
}
