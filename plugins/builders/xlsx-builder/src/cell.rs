//! Decides what a value becomes in a sheet. A value that a spreadsheet would change becomes text.

use std::ops::Range;

use jiff_core::civil::Date;

use crate::styles::Style;

/// A spreadsheet keeps this many digits of a number, and turns the rest into zeros.
const MOST_DIGITS: usize = 15;
/// Days are counted from 30 December 1899. Programs disagree about the days before 1 March 1900, because Excel takes
/// that year for a leap year. The range ends where a time would be rounded into the year 10,000.
const DAYS: Range<f64> = 61.0..2_958_465.999_99;

/// What a column's values are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Text,
    Boolean,
    /// An integer or a decimal.
    Exact,
    Float,
    Date,
    Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Content {
    /// The value's own text.
    Text,
    Boolean(bool),
    /// The value's own digits.
    Number(Style),
    /// A day's number, with the time of day as its fraction.
    Days(f64, Style),
}

impl Kind {
    /// `of` is the host's word for the column's type. Only built-in builders are told `decimal` and `date`.
    pub fn named(of: &str) -> Self {
        match of {
            "boolean" => Self::Boolean,
            "integer" | "decimal" => Self::Exact,
            "float" => Self::Float,
            "date" => Self::Date,
            "timestamp" => Self::Timestamp,
            _ => Self::Text,
        }
    }

    /// The width of a column in characters. A number or date that does not fit is shown as `####`.
    pub const fn width(self) -> usize {
        match self {
            Self::Boolean | Self::Date => 12,
            Self::Text | Self::Exact | Self::Float => 19,
            Self::Timestamp => 24,
        }
    }

    /// `text` is a value as the host writes it in a batch.
    pub fn content(self, text: &str) -> Content {
        let typed = match self {
            Self::Text => None,
            Self::Boolean => Some(Content::Boolean(text == "true")),
            Self::Exact => exact(text),
            Self::Float => is_in_range(text).then_some(Content::Number(Style::General)),
            Self::Date => day(text).map(|day| Content::Days(day, Style::Date)),
            Self::Timestamp => timestamp(text),
        };
        typed.unwrap_or(Content::Text)
    }
}

fn exact(text: &str) -> Option<Content> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = whole.bytes().chain(fraction.trim_end_matches('0').bytes()).skip_while(|byte| b"-0".contains(byte));
    (digits.count() <= MOST_DIGITS && is_in_range(text)).then_some(Content::Number(Style::Fixed(fraction.len())))
}

/// False for NaN, for infinity, and for a number so close to zero that a spreadsheet makes it zero.
fn is_in_range(number: &str) -> bool {
    number.parse().is_ok_and(f64::is_normal) || number.bytes().all(|byte| b"-0.".contains(&byte))
}

/// Reads `2026-03-02T08:15:00.000000`, with or without a `Z` after it.
fn timestamp(text: &str) -> Option<Content> {
    let (text, style) = text.strip_suffix('Z').map_or((text, Style::Timestamp), |text| (text, Style::UtcTimestamp));
    let (date, time) = text.split_once('T')?;
    let seconds = time.split(':').try_fold(0.0, |sum, part| Some(sum * 60.0 + part.parse::<f64>().ok()?))?;
    let days = day(date)? + seconds / 86_400.0;
    DAYS.contains(&days).then_some(Content::Days(days, style))
}

/// Reads `2026-03-02`.
fn day(text: &str) -> Option<f64> {
    let mut parts = text.split('-');
    let date = Date::new(parts.next()?.parse().ok()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    Some(f64::from(date.ok()?.since(Date::new(1899, 12, 30).ok()?))).filter(|days| DAYS.contains(days))
}
