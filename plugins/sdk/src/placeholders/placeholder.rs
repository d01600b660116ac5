//! Reads one placeholder, and fills it in.

use super::calendar::Calendar;
use super::time::{Day, add_days, format_time};

/// The longest value of `{scope.NAME}`, in bytes.
const LONGEST_VALUE: usize = 100;
const DAY_SERIAL: &str = "day_serial";

/// A placeholder for a time or a parameter of the job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placeholder {
    /// The text between the braces.
    written: String,
    /// The entry of the scope that it shows. Without one, it shows the job's own time.
    parameter: Option<String>,
    shift: Option<Shift>,
    /// A value that is not a time has no format.
    format: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shift {
    Days(i16),
    WorkingDays(i16),
    /// `-0wd`: the day itself if it is a working day, and otherwise the working day before.
    LatestWorkingDay,
}

/// What the placeholders of one job stand for.
#[derive(Debug, Clone)]
pub struct PlaceholderValues {
    /// The job's time in RFC 3339, in the destination's zone and with the fraction of its second.
    pub time: String,
    pub scope: Vec<(String, String)>,
    pub calendar: Calendar,
    /// The file's number within its day, where the destination has serial numbers.
    pub day_serial: Option<u64>,
}

impl Placeholder {
    /// The placeholders as a message lists them.
    pub const NAMES: [&str; 5] = ["date", "time", "period_start", "period_end", "scope.NAME"];

    /// Reads the text between two braces. It returns `None` for a placeholder of another kind, such as `key`.
    pub fn parse(written: &str) -> Option<Result<Self, String>> {
        let placeholder = Self { written: written.to_owned(), parameter: None, shift: None, format: None };
        if let Some(name) = written.strip_prefix("scope.") {
            if name.is_empty() || !name.chars().all(|one| one.is_alphanumeric() || "-_".contains(one)) {
                return Some(Err(format!("{{{written}}} must name a parameter, as in {{scope.country}}")));
            }
            return Some(Ok(Self { parameter: Some(name.to_owned()), ..placeholder }));
        }
        let (head, format) = written.split_once(':').map_or((written, None), |(head, format)| (head, Some(format)));
        if head == DAY_SERIAL {
            return Some(numbered(1, format).map(|_| Self { format: format.map(str::to_owned), ..placeholder }));
        }
        let (name, shift) = head.split_at(head.find(['+', '-', ' ']).unwrap_or(head.len()));
        let (parameter, usual_format) = match name {
            "date" => (None, "%Y%m%d"),
            "time" => (None, "%H%M%S"),
            "period_start" | "period_end" => (Some(name.to_owned()), "%Y%m%d"),
            _ => return None,
        };
        let format = Some(format.unwrap_or(usual_format).to_owned());
        let Ok(shift) = Shift::parse(shift) else {
            return Some(Err(format!(
                "{{{written}}} cannot be read; add or subtract days as in {{{name}-1}}, and working days as in {{{name}+1wd}}"
            )));
        };
        let placeholder = Self { parameter, shift, format, ..placeholder };
        // A format that fails for this time fails for every time.
        Some(placeholder.formatted("2026-03-02T08:15:00Z", &Calendar::default()).map(|_| placeholder))
    }

    /// The entry of the job's scope that it needs.
    pub fn parameter(&self) -> Option<&str> {
        self.parameter.as_deref()
    }

    #[allow(dead_code, reason = "only the host asks")]
    pub const fn counts_working_days(&self) -> bool {
        matches!(self.shift, Some(Shift::WorkingDays(_) | Shift::LatestWorkingDay))
    }

    /// An error never quotes a value of the scope.
    pub fn fill(&self, values: &PlaceholderValues) -> Result<String, String> {
        if self.written.starts_with(DAY_SERIAL) {
            let missing = "{day_serial} needs serial numbers: add `serial = { first = 1 }` to [destination.rules]";
            return numbered(values.day_serial.ok_or(missing)?, self.format.as_deref());
        }
        let Some(name) = self.parameter() else { return self.formatted(&values.time, &values.calendar) };
        let written = &self.written;
        let Some((_, value)) = values.scope.iter().find(|(given, _)| given == name) else {
            return Err(format!("{{{written}}} needs the parameter {name}, which the job's scope does not have"));
        };
        if self.format.is_some() {
            return self.formatted(value, &values.calendar);
        }
        // Whoever creates a job chooses the value. It must not name a folder or a hidden file, or end a field of a list.
        let is_plain = value.len() <= LONGEST_VALUE
            && value.starts_with(char::is_alphanumeric)
            && value.ends_with(char::is_alphanumeric)
            && value.chars().all(|one| one.is_alphanumeric() || "-_.".contains(one));
        is_plain.then(|| value.clone()).ok_or_else(|| {
            format!(
                "the parameter {name} cannot stand for {{{written}}}: its value must have letters and digits, with only `-`, `_` and `.` between them, and at most {LONGEST_VALUE} bytes"
            )
        })
    }

    fn formatted(&self, time: &str, calendar: &Calendar) -> Result<String, String> {
        let shifted = match self.shift {
            Some(shift) => shift.apply(time, calendar),
            None => Day::of(time).map(|_| time.to_owned()),
        };
        shifted
            .and_then(|time| format_time(&time, self.format.as_deref().unwrap_or_default()))
            .map_err(|why| format!("{{{}}} cannot be filled in: {why}", self.written))
    }
}

/// Writes a file's number within its day with so many digits, or as a letter.
fn numbered(number: u64, format: Option<&str>) -> Result<String, String> {
    let Some(format) = format else { return Ok(number.to_string()) };
    let written = match (format, format.parse::<u8>().map(usize::from)) {
        ("A", _) => (1..).zip('A'..='Z').find(|(place, _)| *place == number).map(|(_, letter)| letter.to_string()),
        (_, Ok(width @ 1..)) => Some(format!("{number:0width$}")).filter(|text| text.len() == width),
        _ => return Err("write the number of digits, as in {day_serial:3}, or {day_serial:A} for a letter".to_owned()),
    };
    written.ok_or_else(|| format!("this is file {number} of its day, for which {{day_serial:{format}}} has no room"))
}

impl Shift {
    fn parse(text: &str) -> Result<Option<Self>, std::num::ParseIntError> {
        Ok(match text.strip_suffix("wd") {
            Some("-0") => Some(Self::LatestWorkingDay),
            Some(days) => Some(Self::WorkingDays(days.parse()?)),
            None if text.is_empty() => None,
            None => Some(Self::Days(text.strip_suffix('d').unwrap_or(text).parse()?)),
        })
    }

    fn apply(self, time: &str, calendar: &Calendar) -> Result<String, String> {
        match self {
            Self::Days(days) => add_days(time, days),
            Self::WorkingDays(days) => calendar.add_working_days(time, days),
            Self::LatestWorkingDay => calendar.add_working_days(&add_days(time, 1)?, -1),
        }
    }
}
