//! Parses days and times as people type them into a search or a filter, and describes how they were interpreted.

use jiff::ToSpan as _;
use jiff::civil::{Date, DateTime, Time};
use time::OffsetDateTime;
use waybill_rules::zone::{Zone, instant};
use waybill_store::Timestamp;

use crate::error::OperationError;

const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// The zone of this name, or UTC without one.
pub fn zone(name: Option<String>) -> Result<Zone, OperationError> {
    Ok(name.map(Zone::try_from).transpose().map_err(OperationError::invalid)?.unwrap_or_default())
}

/// A stretch of time that includes its start and not its end. Either may be open.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TimeRange {
    pub since: Option<OffsetDateTime>,
    pub before: Option<OffsetDateTime>,
}

/// The bounds of a range as they were typed.
#[derive(Debug, Default)]
pub struct TypedRange {
    /// One whole day, or a calendar month such as `2026-12`.
    pub on: Option<String>,
    pub since: Option<String>,
    pub before: Option<String>,
}

impl TypedRange {
    /// A weekday is the latest one, which may be today. As the end of a range that starts later, it is the next one.
    pub fn read(&self, zone: &Zone, now: OffsetDateTime) -> Result<TimeRange, String> {
        if let Some(text) = &self.on {
            if self.since.is_some() || self.before.is_some() {
                return Err(
                    "`on` selects a whole day or month, so it cannot be combined with `since` or `before`".to_owned()
                );
            }
            let wrong = || format!("{text:?} is not a valid day; use today, yesterday, tuesday or 2026-12-24");
            let month = format!("{text}-01").parse::<Date>().ok().filter(|_| text.len() == "2026-12".len());
            let (first, length) = match month {
                Some(first) => (first, 1.month()),
                None => (day(text, zone, now).ok_or_else(wrong)?, 1.day()),
            };
            let since = start_of(first, zone).ok_or_else(wrong)?;
            return Ok(TimeRange {
                since: Some(since),
                before: first.checked_add(length).ok().and_then(|next| start_of(next, zone)),
            });
        }
        let read = |text: &Option<String>| text.as_ref().map(|text| moment(text, zone, now)).transpose();
        let (since, mut before) = (read(&self.since)?, read(&self.before)?);
        if let Some(text) = self.before.as_ref().filter(|text| weekday(text).is_some() && before <= since) {
            before = day(text, zone, now).and_then(|last| start_of(last.checked_add(7.days()).ok()?, zone));
        }
        match since.zip(before) {
            Some((since, before)) if before < since => Err(format!(
                "the range starts on {} but ends earlier, on {}; swap the two",
                spelled(since, zone),
                spelled(before, zone)
            )),
            _ => Ok(TimeRange { since, before }),
        }
    }
}

impl TimeRange {
    /// Such as `on Tuesday 22 December 2026 (Europe/Berlin)`. `None` if both ends are open.
    pub fn in_words(self, zone: &Zone) -> Option<String> {
        let spans = |since: OffsetDateTime, first: Date, length: jiff::Span| {
            start_of(first, zone) == Some(since)
                && first.checked_add(length).ok().and_then(|next| start_of(next, zone)) == self.before
        };
        let is_one_day = |since| spans(since, zone.at(since).date(), 1.day());
        let is_one_month = |since| spans(since, zone.at(since).date().first_of_month(), 1.month());
        let range = match (self.since, self.before) {
            (None, None) => return None,
            (Some(since), Some(_)) if is_one_day(since) => format!("on {}", zone.at(since).strftime("%A %-d %B %Y")),
            (Some(since), Some(_)) if is_one_month(since) => format!("in {}", zone.at(since).strftime("%B %Y")),
            (Some(since), Some(before)) => {
                format!("since {} and before {}", spelled(since, zone), spelled(before, zone))
            }
            (Some(since), None) => format!("since {}", spelled(since, zone)),
            (None, Some(before)) => format!("before {}", spelled(before, zone)),
        };
        Some(format!("{range} ({})", zone.name()))
    }
}

/// The present month and those before it, each as `on` takes it and as people read it.
pub fn last_months(zone: &Zone, now: OffsetDateTime) -> impl Iterator<Item = (String, String)> {
    let firsts = zone.at(now).date().first_of_month().series(-1.month());
    firsts.map(|first| (first.strftime("%Y-%m").to_string(), first.strftime("%B %Y").to_string()))
}

/// True of a word that names a day, such as `today` or `tuesday`.
pub(crate) fn is_day(word: &str) -> bool {
    ["today", "yesterday"].into_iter().chain(WEEKDAYS).any(|day| day.eq_ignore_ascii_case(word))
}

fn spelled(time: OffsetDateTime, zone: &Zone) -> String {
    let local = zone.at(time);
    local.strftime(if local.second() == 0 { "%A %-d %B %Y, %R" } else { "%A %-d %B %Y, %T" }).to_string()
}

/// The day of the week, from 0 for Monday. Three letters are enough.
fn weekday(text: &str) -> Option<i8> {
    let word = text.to_lowercase();
    WEEKDAYS.iter().zip(0..).find(|(name, _)| word.len() >= 3 && name.starts_with(&word)).map(|(_, index)| index)
}

fn day(text: &str, zone: &Zone, now: OffsetDateTime) -> Option<Date> {
    let today = zone.at(now).date();
    let days_ago = match text.to_lowercase().as_str() {
        "today" => 0,
        "yesterday" => 1,
        _ => match weekday(text) {
            Some(index) => (today.weekday().to_monday_zero_offset() + 7 - index) % 7,
            // The parser would also take a time, and drop it.
            None => return text.parse().ok().filter(|_| text.len() <= "2026-12-24".len()),
        },
    };
    today.checked_sub(days_ago.days()).ok()
}

/// Where a change of the clocks skips midnight, a day starts an hour later.
pub(crate) fn start_of(day: Date, zone: &Zone) -> Option<OffsetDateTime> {
    zoned(day.to_datetime(Time::midnight()), zone).as_ref().map(instant).filter(|time| time.year() > 0)
}

fn zoned(local: DateTime, zone: &Zone) -> Option<jiff::ZonedDateTime> {
    local.to_zoned_datetime(zone.at(OffsetDateTime::UNIX_EPOCH).time_zone().clone()).ok()
}

fn moment(text: &str, zone: &Zone, now: OffsetDateTime) -> Result<OffsetDateTime, String> {
    let wrong = || {
        format!("{text:?} is not a valid time; use today, yesterday, monday, 2h, 7d, 2026-12-01 or 2026-12-01T06:00")
    };
    let found = if let Some(day) = day(text, zone, now) {
        start_of(day, zone)
    } else if let Ok(exact) = text.parse::<jiff::Timestamp>() {
        // This takes a time with an offset, even without seconds.
        Timestamp::try_from(exact.to_string()).ok().map(|time| time.0)
    } else if let Ok(local) = text.parse::<DateTime>() {
        let time = zoned(local, zone).ok_or_else(wrong)?;
        if time.datetime() != local {
            return Err(format!("{text} does not exist in {}, because the clocks skip it", zone.name()));
        }
        Some(instant(&time))
    } else {
        humantime::parse_duration(&text.to_lowercase()).ok().and_then(|ago| now.checked_sub(ago.try_into().ok()?))
    };
    found.filter(|time| time.year() > 0).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    /// Parses the bounds on a Saturday in Berlin, and describes the range.
    fn described([on, since, before]: [&str; 3]) -> String {
        let zone = "Europe/Berlin".to_owned().try_into().unwrap();
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let typed = TypedRange { on: given(on), since: given(since), before: given(before) };
        typed
            .read(&zone, datetime!(2026-12-26 12:00 UTC))
            .map_or_else(|why| why, |range| range.in_words(&zone).unwrap())
    }

    #[test]
    fn a_range_is_described_or_refused() {
        for (typed, said) in [
            (["tuesday", "", ""], "on Tuesday 22 December 2026 (Europe/Berlin)"),
            (["2026-03-29", "", ""], "on Sunday 29 March 2026"),
            (["", "saturday", "sunday"], "on Saturday 26 December 2026"),
            (["", "fri", "mon"], "since Friday 25 December 2026, 00:00 and before Monday 28 December 2026, 00:00"),
            (["", "2026-12-01", "monday"], "and before Monday 21 December 2026"),
            (["", "", "sunday"], "before Sunday 20 December 2026"),
            (["", "2026-12-01T06:00+05:00", ""], "since Tuesday 1 December 2026, 02:00"),
            (["", "2026-12-01T06:00Z", ""], "since Tuesday 1 December 2026, 07:00"),
            (["", "today", "yesterday"], "swap the two"),
            (["", "2026-03-29T02:30", ""], "does not exist in Europe/Berlin"),
            (["2026-12-01T06:00", "", ""], "is not a valid day"),
            (["today", "2h", ""], "cannot be combined"),
        ] {
            assert!(described(typed).contains(said), "{typed:?}: {}", described(typed));
        }
    }
}
