//! Settings of a job's destination, with errors that an operator can act on.

use std::fmt::Display;
use std::str::FromStr;

use crate::placeholders::PlaceholderValues;
use crate::{Calendar, Failure, Job, Moment, Setting};

impl Job {
    /// The setting's value, if it is set.
    pub fn setting(&self, name: &str) -> Option<&str> {
        value_of(&self.settings, name)
    }

    /// The setting's value, or the word that stands for it where it is not set.
    pub fn setting_or<'a>(&'a self, name: &str, default: &'a str) -> &'a str {
        self.setting(name).unwrap_or(default)
    }

    /// The setting's value, which must be set and not empty.
    pub fn required(&self, name: &str) -> Result<&str, Failure> {
        required(&self.settings, name)
    }

    /// The setting's value as another type, if it is set.
    pub fn parsed<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Failure> {
        parsed(&self.settings, name)
    }

    /// A setting that is one of some words, and what each means. The first is what an absent setting means.
    pub fn one_of<T: Copy>(&self, name: &str, words: &[(&str, T)]) -> Result<T, Failure> {
        one_of(&self.settings, name, words)
    }

    /// A setting that says yes or no.
    pub fn yes_or_no(&self, name: &str, default: bool) -> Result<bool, Failure> {
        yes_or_no(&self.settings, name, default)
    }

    /// The day of [`Job::local_time`]: `20260302`.
    pub fn day(&self) -> String {
        self.local_time().chars().take(10).filter(char::is_ascii_digit).collect()
    }

    /// When the original was created or scheduled, in the destination's time zone: `2026-03-02T09:15:00+01:00`. The same
    /// for every attempt and for a replacement.
    pub fn local_time(&self) -> String {
        let Moment { year, month, day, hour, minute, second } = self.created;
        let utc = || format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}+00:00");
        value_of(&self.extra, "local-time").map_or_else(utc, str::to_owned)
    }

    /// The name of the destination's time zone, such as `Europe/Berlin`.
    pub fn time_zone(&self) -> &str {
        value_of(&self.extra, "time-zone").unwrap_or("UTC")
    }

    /// The delivery's serial number, where the destination has them.
    pub fn serial(&self) -> Option<u64> {
        value_of(&self.extra, "serial")?.parse().ok()
    }

    /// An entry of the export's scope, if it is there.
    pub fn scope(&self, name: &str) -> Option<&str> {
        value_of(&self.scope, name)
    }

    /// The destination's calendar. If it has none, Monday to Friday are the working days.
    pub fn calendar(&self) -> Calendar {
        let calendar = value_of(&self.extra, "days-off").map(|days| Calendar::new(days.split_whitespace()));
        let last_year = value_of(&self.extra, "calendar-last-year").and_then(|year| year.parse().ok());
        calendar.unwrap_or_default().ending_with(last_year)
    }

    pub(crate) fn placeholder_values(&self) -> PlaceholderValues {
        // The local time is given to the second, and the fraction is the same in every zone.
        let (local, fraction) =
            (self.local_time(), self.created_at.get(19..).unwrap_or_default().trim_end_matches('Z'));
        let (seconds, offset) = local.split_at_checked(19).unwrap_or((&local, ""));
        PlaceholderValues {
            time: format!("{seconds}{fraction}{offset}"),
            scope: self.scope.iter().map(|entry| (entry.name.clone(), entry.value.clone())).collect(),
            calendar: self.calendar(),
            day_serial: value_of(&self.extra, "day-serial").and_then(|number| number.parse().ok()),
        }
    }
}

pub fn value_of<'a>(settings: &'a [Setting], name: &str) -> Option<&'a str> {
    settings.iter().find(|setting| setting.name == name).map(|setting| setting.value.as_str())
}

pub(crate) fn required<'a>(settings: &'a [Setting], name: &str) -> Result<&'a str, Failure> {
    value_of(settings, name).filter(|value| !value.is_empty()).ok_or_else(|| {
        Failure::Invalid(format!(
            "the setting {name:?} is missing: set it in the manifest's [options] or in the destination's settings"
        ))
    })
}

pub fn parsed<T: FromStr<Err: Display>>(settings: &[Setting], name: &str) -> Result<Option<T>, Failure> {
    value_of(settings, name).map(|value| value.trim().parse().map_err(|error| wrong(name, value, error))).transpose()
}

pub fn one_of<T: Copy>(settings: &[Setting], name: &str, words: &[(&str, T)]) -> Result<T, Failure> {
    let value = value_of(settings, name).map(str::trim);
    words
        .iter()
        .find(|(word, _)| value.is_none_or(|value| value.eq_ignore_ascii_case(word)))
        .map(|(_, meaning)| *meaning)
        .ok_or_else(|| {
            let known: Vec<_> = words.iter().map(|(word, _)| *word).collect();
            wrong(name, value.unwrap_or_default(), format_args!("use one of: {}", known.join(", ")))
        })
}

pub fn yes_or_no(settings: &[Setting], name: &str, default: bool) -> Result<bool, Failure> {
    let words = [("yes", true), ("no", false), ("true", true), ("false", false)];
    if value_of(settings, name).is_none() { Ok(default) } else { one_of(settings, name, &words) }
}

fn wrong(name: &str, value: &str, why: impl Display) -> Failure {
    Failure::Invalid(format!("the setting {name:?} is {value:?}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::job;

    #[test]
    fn what_is_missing_or_wrong_is_named_with_the_fix() {
        let job = job(&[("most", "many"), ("empty", ""), ("header", "perhaps")]);
        for (failure, part) in [
            (job.required("query").unwrap_err(), "\"query\" is missing: set it in"),
            (job.required("empty").unwrap_err(), "\"empty\" is missing"),
            (job.parsed::<u32>("most").unwrap_err(), "\"most\" is \"many\": invalid digit"),
            (job.yes_or_no("header", true).unwrap_err(), "\"header\" is \"perhaps\": use one of: yes, no"),
        ] {
            assert!(matches!(&failure, Failure::Invalid(text) if text.contains(part)), "{failure:?}");
        }
    }

    #[test]
    fn what_is_set_is_read_and_what_is_not_has_its_default() {
        let mut job = job(&[("most", " 12 "), ("header", "No"), ("line_ending", "lf")]);
        job.scope = vec![Setting { name: "list".into(), value: "7".into() }];
        assert_eq!(job.parsed::<u32>("most"), Ok(Some(12)));
        assert_eq!(job.parsed::<u32>("least"), Ok(None));
        assert_eq!(job.yes_or_no("header", true), Ok(false));
        assert_eq!(job.yes_or_no("bom", false), Ok(false));
        assert_eq!(job.one_of("line_ending", &[("crlf", 2), ("lf", 1)]), Ok(1));
        assert_eq!(job.one_of("ending", &[("crlf", 2), ("lf", 1)]), Ok(2));
        assert_eq!((job.setting_or("query", "rows"), job.scope("list")), ("rows", Some("7")));
    }

    #[test]
    fn the_day_is_the_creations() {
        let created = Moment { year: 987, month: 1, day: 9, hour: 23, minute: 59, second: 59 };
        assert_eq!(job(&[]).day(), "20260302");
        assert_eq!(Job { created, ..job(&[]) }.day(), "09870109");
    }
}
