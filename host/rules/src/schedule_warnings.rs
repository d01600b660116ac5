//! Warns about settings in a destination's schedules that are probably mistakes.
//!
//! No warning refuses a bundle, because each case has a legitimate use.

use time::{Duration, OffsetDateTime};
use uuid::Uuid;

use crate::expected::ExpectedFiles;
use crate::schedule::{PERIOD, Schedule};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WarningKind {
    /// It is about the times or keys of one schedule.
    OneSchedule,
    /// The periods of two schedules overlap.
    Overlap,
    /// They overlap, so that the partner would get each row twice. The later schedule waits for a confirmation.
    RowsSentTwice,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    pub kind: WarningKind,
    /// What is the case, and what to do about it.
    pub text: String,
}

impl Warning {
    pub const fn is_overlap(&self) -> bool {
        matches!(self.kind, WarningKind::Overlap | WarningKind::RowsSentTwice)
    }

    pub const fn sends_rows_twice(&self) -> bool {
        matches!(self.kind, WarningKind::RowsSentTwice)
    }
}

/// The warnings about the schedules of one destination, whose queries use these parameters.
pub fn warnings(schedules: &[Schedule], parameters: &[String], now: OffsetDateTime) -> Vec<Warning> {
    let mut all = Vec::new();
    for (index, schedule) in schedules.iter().enumerate() {
        all.extend(schedules.iter().take(index).filter_map(|earlier| overlap(earlier, schedule, parameters)));
        let subject = format!("the schedule {}", schedule.name);
        let own = about_times(&subject, schedule).chain(repeated_key(schedule, now));
        all.extend(own.map(|text| Warning { kind: WarningKind::OneSchedule, text }));
    }
    all
}

/// The warnings about the times at which files are expected.
pub fn of_expected_files(expected: &ExpectedFiles) -> Vec<String> {
    about_times("[destination.expected]", &expected.times()).collect()
}

fn about_times(subject: &str, schedule: &Schedule) -> impl Iterator<Item = String> {
    let all = [day_or_weekday(schedule), numbered_as_in_quartz(schedule)];
    all.into_iter().flatten().map(move |what| format!("{subject} {what}"))
}

/// True if both schedules export each row, provided that no ledger withholds rows. The queries use these parameters.
pub fn export_the_same_rows(one: &Schedule, other: &Schedule, parameters: &[String]) -> bool {
    overlap(one, other, parameters).is_some_and(|warning| warning.sends_rows_twice())
}

/// Each schedule's periods cover all time, so two schedules overlap whatever their times are, unless their scopes differ.
fn overlap(one: &Schedule, other: &Schedule, parameters: &[String]) -> Option<Warning> {
    let uses_period = parameters.iter().any(|name| PERIOD.contains(&name.as_str()));
    let same_scope = one.scope == other.scope;
    let same_rows = uses_period && parameters.iter().all(|name| one.scope.get(name) == other.scope.get(name));
    let consequence = match (same_scope, same_rows) {
        (true, true) => "so they would send each row twice, and the one that is added later needs a confirmation",
        (true, false) => "which is harmless only if no file depends on its period",
        (false, true) => "and no query uses the parameters in which their scopes differ",
        (false, false) => return None,
    };
    Some(Warning {
        kind: if same_scope && same_rows { WarningKind::RowsSentTwice } else { WarningKind::Overlap },
        text: format!(
            "the schedules {} and {} export the same periods, {consequence}; to run at several times, keep one \
             schedule and give its `cron` a list",
            one.name, other.name
        ),
    })
}

/// Each pattern with its fields for the day and the weekday.
fn day_fields(schedule: &Schedule) -> impl Iterator<Item = (&str, &str, &str)> {
    schedule.patterns().filter_map(|pattern| match pattern.split_whitespace().collect::<Vec<_>>()[..] {
        [_, _, day, _, weekday] | [_, _, _, day, _, weekday] | [_, _, _, day, _, weekday, _] => {
            Some((pattern, day, weekday))
        }
        _ => None,
    })
}

fn day_or_weekday(schedule: &Schedule) -> Option<String> {
    let is_restricted = |field: &str| !matches!(field.split(',').next(), Some("*" | "?"));
    let (pattern, ..) = day_fields(schedule)
        .find(|(_, day, weekday)| is_restricted(day) && is_restricted(weekday) && !weekday.starts_with('+'))?;
    Some(format!(
        "has both a day and a weekday in {pattern:?}, and runs when either matches; write +MON to require both, MON#1 for a month's first Monday, LW for its last weekday, or a list of two patterns if either is meant"
    ))
}

/// A `?` shows that the pattern comes from Quartz or AWS, where Sunday is 1.
fn numbered_as_in_quartz(schedule: &Schedule) -> Option<String> {
    let is_numbered = |field: &str| field.split(',').any(|part| part.starts_with(|first: char| first.is_ascii_digit()));
    let (pattern, ..) = day_fields(schedule).find(|(_, day, weekday)| *day == "?" && is_numbered(weekday))?;
    Some(format!(
        "has a weekday's number in {pattern:?}, where 1 is Monday, while in Quartz and AWS 1 is Sunday; write the names, such as MON-FRI"
    ))
}

/// Compares the keys of the runs at which a format of the local time is likely to repeat.
fn repeated_key(schedule: &Schedule, now: OffsetDateTime) -> Option<String> {
    schedule.key.as_ref()?;
    let zone = schedule.zone();
    let first_from = |time: OffsetDateTime| schedule.after(time - Duration::SECOND).next();
    let local = zone.at(now);
    let changes = local.time_zone().following(local.timestamp()).take(2);
    let in_repeated_hour = changes.filter_map(|change| {
        let at = OffsetDateTime::from_unix_timestamp(change.timestamp().as_second()).ok()?;
        let set_back = zone.at(at - Duration::SECOND).offset().seconds() - change.offset().seconds();
        let second = first_from(at).filter(|_| set_back > 0)?;
        Some((first_from(second - Duration::seconds(set_back.into()))?, second))
    });
    let next = schedule.after(now).next()?;
    let cycles = [0, 1, 12, 24, 7 * 24, 365 * 24, 366 * 24].map(Duration::hours);
    let a_cycle_later =
        cycles.into_iter().filter_map(|cycle| Some((next, first_from(next + cycle.max(Duration::SECOND))?)));
    in_repeated_hour.chain(a_cycle_later).find_map(|(first, second)| {
        let key = schedule.key_at(Uuid::nil(), first).ok()?;
        (first != second && key == schedule.key_at(Uuid::nil(), second).ok()?).then(|| {
            format!(
                "the schedule {} gives the delivery key {key} to its runs at {} and {}, so the second one will get no job; add %s (the seconds since 1970) to `key`, or remove `key`",
                schedule.name,
                zone.rfc_3339(first),
                zone.rfc_3339(second)
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    fn said(schedules: &[&str], parameters: &[&str]) -> Vec<Warning> {
        let read = |text: &&str| toml::from_str(&format!("name = 'a'\ntime_zone = 'Europe/Berlin'\n{text}")).unwrap();
        let parameters: Vec<String> = parameters.iter().map(ToString::to_string).collect();
        warnings(&schedules.iter().map(read).collect::<Vec<_>>(), &parameters, datetime!(2026-12-26 0:00 UTC))
    }

    #[test]
    fn only_keys_and_patterns_that_are_seldom_meant_are_warned_of() {
        for (text, warning) in [
            ("cron = '0 * * * *'\nkey = '%Y%m%d-%H%M'", Some("2027-10-31T02:00:00+01:00")),
            ("cron = '0 * * 10 SUN'\nkey = '%Y%m%d-%H%M'", Some("2027-10-31T02:00:00+01:00")),
            ("cron = '0 6 * * *'\nkey = '%m%d'", Some("2027-12-26")),
            ("cron = '0 * * * *'\nkey = '%Y%m%d-%s'", None),
            ("cron = '30 2 * * *'\nkey = '%Y%m%d'", None),
            ("cron = ['0 6 * * *', '0 0 6 1-7 * MON']", Some("either")),
            ("cron = '0 6 */2 * MON'", Some("either")),
            ("cron = '0 0 6 ? * 2-6'", Some("Quartz")),
            ("cron = ['0 0 6 ? * MON#1', '0 6 * * 1-5']", None),
            ("cron = ['0 6 1-7 * +MON', '0 6 ? * MON', '@daily']", None),
        ] {
            let all = said(&[text], &[]);
            assert_eq!(all.len(), usize::from(warning.is_some()), "{text}: {all:?}");
            assert!(all.iter().zip(warning).all(|(one, part)| one.text.contains(part)), "{all:?}");
        }
    }

    #[test]
    fn schedules_overlap_unless_the_query_tells_their_scopes_apart() {
        let twice = |other: &str, parameters: &[&str]| -> Vec<bool> {
            let both = [
                "cron = '0 6 * * MON'\nscope.region = 'a'",
                &format!("cron = '0 9 * * TUE'\nscope.region = '{other}'"),
            ];
            said(&both, parameters).iter().map(Warning::sends_rows_twice).collect()
        };
        assert_eq!(twice("a", &["period_start", "region"]), [true]);
        assert_eq!(twice("a", &[]), [false]);
        assert_eq!(twice("b", &["period_start"]), [false]);
        assert_eq!(twice("b", &["period_start", "region"]), [false; 0]);
    }
}
