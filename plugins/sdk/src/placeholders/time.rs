//! Dates and times in a partner's notation. The host has applied the time zone already.
//!
//! The parts of a time are read by their position, because the setting `replace` may have changed its punctuation.

use jiff_core::civil::{Date, Weekday};

const CODES: &str = "write the format with %Y, %y, %m, %d, %j, %H, %M, %S, %3f (milliseconds) and %s (Unix time)";
const NO_TIME: &str = "it is not a date or time like 2026-03-02T08:15:00";
const NO_OFFSET: &str =
    "%s needs a time with an offset, like 2026-03-02T08:15:00Z; a time to which days were added has none";

/// Writes a date, or a time in RFC 3339, by a format with `%Y`, `%y`, `%m`, `%d`, `%j`, `%H`, `%M`, `%S`, `%3f` (the
/// milliseconds), `%s` (the seconds since 1970) and `%%`.
pub fn format_time(time: &str, format: &str) -> Result<String, String> {
    let (mut written, mut characters) = (String::new(), format.chars());
    while let Some(character) = characters.next() {
        if character != '%' {
            written.push(character);
            continue;
        }
        match characters.next() {
            Some('Y') => written += digits(time, 0, 4)?,
            Some('y') => written += digits(time, 2, 2)?,
            Some('m') => written += digits(time, 5, 2)?,
            Some('d') => written += digits(time, 8, 2)?,
            Some('H') => written += digits(time, 11, 2)?,
            Some('M') => written += digits(time, 14, 2)?,
            Some('S') => written += digits(time, 17, 2)?,
            Some('j') => written += &format!("{:03}", Day::of(time)?.0.day_of_year()),
            Some('s') => written += &unix_seconds(time)?.to_string(),
            Some('3') if characters.next() == Some('f') => {
                digits(time, 17, 2)?;
                written += &format!("{:0<3.3}", fraction_and_offset(time).0);
            }
            Some('%') => written.push('%'),
            _ => return Err(CODES.to_owned()),
        }
    }
    if format.contains('%') { Ok(written) } else { Err(CODES.to_owned()) }
}

/// Adds calendar days to a date or a time, or subtracts them. A time keeps its time of day and loses its offset, which
/// may be another on that day.
pub fn add_days(time: &str, days: i16) -> Result<String, String> {
    Ok(Day::of(time)?.plus(days)?.with_time_of(time))
}

/// A day of the Gregorian calendar, in the years 1 to 9999.
#[derive(Debug, Clone, Copy)]
pub(super) struct Day(Date);

impl Day {
    /// The day with which a date or a time begins.
    pub fn of(time: &str) -> Result<Self, String> {
        let date = Date::new(number(time, 0, 4)?, number(time, 5, 2)?, number(time, 8, 2)?);
        date.ok().filter(|date| date.year() > 0).map(Self).ok_or_else(|| NO_TIME.to_owned())
    }

    pub fn plus(self, days: i16) -> Result<Self, String> {
        let date = self.0.checked_add(days.into()).ok().filter(|date| date.year() > 0);
        date.map(Self).ok_or_else(|| "that day is outside the years 1 to 9999".to_owned())
    }

    /// As `2026-03-02`.
    pub fn date(self) -> String {
        format!("{:04}-{:02}-{:02}", self.0.year(), self.0.month(), self.0.day())
    }

    pub const fn weekday(self) -> &'static str {
        match self.0.weekday() {
            Weekday::Monday => "monday",
            Weekday::Tuesday => "tuesday",
            Weekday::Wednesday => "wednesday",
            Weekday::Thursday => "thursday",
            Weekday::Friday => "friday",
            Weekday::Saturday => "saturday",
            Weekday::Sunday => "sunday",
        }
    }

    /// This day at the time of day that `time` has, if any, and without an offset.
    pub fn with_time_of(self, time: &str) -> String {
        let without_offset = time.strip_suffix(fraction_and_offset(time).1).unwrap_or(time);
        self.date() + without_offset.get(10..).unwrap_or_default()
    }
}

fn digits(time: &str, at: usize, length: usize) -> Result<&str, &'static str> {
    let part = time.get(at..at + length).filter(|part| part.bytes().all(|byte| byte.is_ascii_digit()));
    part.filter(|_| time.get(4..5) == Some("-")).ok_or(NO_TIME)
}

fn number<T: std::str::FromStr>(time: &str, at: usize, length: usize) -> Result<T, &'static str> {
    digits(time, at, length)?.parse().map_err(|_| NO_TIME)
}

/// The digits of a fraction of the second, and the text after them.
fn fraction_and_offset(time: &str) -> (&str, &str) {
    let rest = time.get(19..).unwrap_or_default();
    let Some(rest) = rest.strip_prefix('.') else { return ("", rest) };
    rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count())
}

fn unix_seconds(time: &str) -> Result<i64, String> {
    let of_day = number::<i64>(time, 11, 2)? * 3600 + number::<i64>(time, 14, 2)? * 60 + number::<i64>(time, 17, 2)?;
    let offset = offset_seconds(fraction_and_offset(time).1).ok_or(NO_OFFSET)?;
    Ok(i64::from(Day::of(time)?.0.to_unix_epoch_day().day()) * 86_400 + of_day - offset)
}

/// Reads `Z`, `+01:00`, `+0100` or `+01`.
fn offset_seconds(offset: &str) -> Option<i64> {
    let (sign, rest) = offset.split_at_checked(1)?;
    let rest = rest.replace(':', "");
    let part = |at: usize| rest.get(at..at + 2)?.parse::<u8>().ok().map(i64::from);
    let seconds = match (sign, rest.len()) {
        ("Z" | "z", 0) => 0,
        ("+" | "-", 2) => part(0)? * 3600,
        ("+" | "-", 4) => part(0)? * 3600 + part(2)? * 60,
        _ => return None,
    };
    Some(if sign == "-" { -seconds } else { seconds })
}
