//! Dates and times in a partner's notation. The host has applied the time zone already.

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
            Some('j') => written += &format!("{:03}", Day::of(time)?.of_year()),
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
pub(super) struct Day {
    year: i64,
    month: i64,
    of_month: i64,
}

impl Day {
    /// The day with which a date or a time begins.
    pub fn of(time: &str) -> Result<Self, String> {
        let day = Self { year: number(time, 0, 4)?, month: number(time, 5, 2)?, of_month: number(time, 8, 2)? };
        let exists = day.year > 0 && (1..=12).contains(&day.month) && (1..=day.days_in_month()).contains(&day.of_month);
        if exists { Ok(day) } else { Err(NO_TIME.to_owned()) }
    }

    pub fn plus(mut self, days: i16) -> Result<Self, String> {
        self.of_month += i64::from(days);
        while self.of_month > self.days_in_month() {
            self.of_month -= self.days_in_month();
            (self.year, self.month) = if self.month == 12 { (self.year + 1, 1) } else { (self.year, self.month + 1) };
        }
        while self.of_month < 1 {
            (self.year, self.month) = if self.month == 1 { (self.year - 1, 12) } else { (self.year, self.month - 1) };
            self.of_month += self.days_in_month();
        }
        if (1..=9999).contains(&self.year) {
            Ok(self)
        } else {
            Err("that day is outside the years 1 to 9999".to_owned())
        }
    }

    /// As `2026-03-02`.
    pub fn date(self) -> String {
        format!("{:04}-{:02}-{:02}", self.year, self.month, self.of_month)
    }

    pub fn weekday(self) -> &'static str {
        match self.since_1970().rem_euclid(7) {
            0 => "thursday",
            1 => "friday",
            2 => "saturday",
            3 => "sunday",
            4 => "monday",
            5 => "tuesday",
            _ => "wednesday",
        }
    }

    /// This day at the time of day that `time` has, if any, and without an offset.
    pub fn with_time_of(self, time: &str) -> String {
        let without_offset = time.strip_suffix(fraction_and_offset(time).1).unwrap_or(time);
        self.date() + without_offset.get(10..).unwrap_or_default()
    }

    fn days_in_month(self) -> i64 {
        match self.month {
            2 => 28 + i64::from(self.year % 4 == 0 && (self.year % 100 != 0 || self.year % 400 == 0)),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        }
    }

    fn of_year(self) -> i64 {
        (1..self.month).map(|month| Self { month, ..self }.days_in_month()).sum::<i64>() + self.of_month
    }

    fn since_1970(self) -> i64 {
        let days_before = |year: i64| (year - 1) * 365 + (year - 1) / 4 - (year - 1) / 100 + (year - 1) / 400;
        days_before(self.year) - days_before(1970) + self.of_year() - 1
    }
}

fn digits(time: &str, at: usize, length: usize) -> Result<&str, &'static str> {
    let part = time.get(at..at + length).filter(|part| part.bytes().all(|byte| byte.is_ascii_digit()));
    part.filter(|_| time.get(4..5) == Some("-")).ok_or(NO_TIME)
}

fn number(time: &str, at: usize, length: usize) -> Result<i64, &'static str> {
    digits(time, at, length)?.parse().map_err(|_| NO_TIME)
}

/// The digits of a fraction of the second, and the text after them.
fn fraction_and_offset(time: &str) -> (&str, &str) {
    let rest = time.get(19..).unwrap_or_default();
    let Some(rest) = rest.strip_prefix('.') else { return ("", rest) };
    rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count())
}

fn unix_seconds(time: &str) -> Result<i64, String> {
    let of_day = number(time, 11, 2)? * 3600 + number(time, 14, 2)? * 60 + number(time, 17, 2)?;
    let offset = offset_seconds(fraction_and_offset(time).1).ok_or(NO_OFFSET)?;
    Ok(Day::of(time)?.since_1970() * 86_400 + of_day - offset)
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
