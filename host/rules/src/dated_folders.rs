//! Tells from a folder's name whether the partner may still put files into it, so that years of old folders cost nothing.

use time::{Date, Month};

/// Splits a pattern of folders around its varying level: the fixed folder above it, the level itself, and what follows.
/// Returns `None` if no level has a `*`.
pub fn split_at_varying_level(pattern: &str) -> Option<(&str, &str, &str)> {
    let (before, after) = pattern.split_at(pattern.find('*')?);
    let (start, end) =
        (before.rfind('/').map_or(0, |at| at + 1), after.find('/').unwrap_or(after.len()) + before.len());
    Some((pattern.get(..start.saturating_sub(1))?, pattern.get(start..end)?, pattern.get(end..)?))
}

/// True if more than one level of this pattern of folders varies, which no host can list.
pub fn varies_twice(pattern: &str) -> bool {
    split_at_varying_level(pattern).is_some_and(|(_, _, below)| below.contains('*'))
}

/// The latest day that a folder's name can mean. It is `None` unless the name has a date with a year of four digits,
/// because anything else may be a counter.
pub fn last_day_in(name: &str) -> Option<Date> {
    let numbers: Vec<_> = name.split(|one: char| !one.is_ascii_digit()).filter(|digits| !digits.is_empty()).collect();
    let day = |year: &str, month: &str, day: &str| {
        let year = year.parse().ok().filter(|year| (2000..2100).contains(year))?;
        let month = Month::try_from(month.parse::<u8>().ok()?).ok()?;
        let day = if day.is_empty() { month.length(year) } else { day.parse().ok()? };
        Date::from_calendar_date(year, month, day).ok()
    };
    let either_order = |one, other, year| day(year, one, other).max(day(year, other, one));
    let from = |start: usize| match numbers.get(start..)? {
        [digits, ..] if digits.len() >= 8 => {
            let part = |from, to| digits.get(from..to).unwrap_or_default();
            day(part(0, 4), part(4, 6), part(6, 8)).max(either_order(part(0, 2), part(2, 4), part(4, 8)))
        }
        [year, month, of_month, ..] if year.len() == 4 => day(year, month, of_month),
        [year, month] if year.len() == 4 && month.len() == 2 => day(year, month, ""),
        [one, other, year, ..] => either_order(one, other, year),
        _ => None,
    };
    (0..numbers.len()).filter_map(from).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_taken_for_the_latest_day_that_it_can_mean() {
        for (name, day) in [
            ("2027-01-05", Some("2027-01-05")),
            ("run_20270105T0930", Some("2027-01-05")),
            ("05.01.2027", Some("2027-05-01")),
            ("13012027", Some("2027-01-13")),
            ("2028-02", Some("2028-02-29")),
            ("2027", None),
            ("100101", None),
            ("12345678", None),
            ("rejected", None),
        ] {
            assert_eq!(last_day_in(name).map(|day| day.to_string()).as_deref(), day, "{name}");
        }
    }

    #[test]
    fn a_pattern_is_split_around_its_varying_level() {
        assert_eq!(split_at_varying_level("out/done/d-*/errors"), Some(("out/done", "d-*", "/errors")));
        assert_eq!(split_at_varying_level("*"), Some(("", "*", "")));
        assert!(varies_twice("*/a/*") && !varies_twice("a/*-*") && !varies_twice("a"));
    }
}
