//! When a destination's jobs are due, and with which terms.

use std::collections::BTreeMap;

use croner::parser::{CronParser, FixedTimeRule};
use croner::{Cron, CronError};
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};
use uuid::Uuid;

use crate::job::delivery_key::{KeyPattern, check_delivery_key};
use crate::zone::{Zone, instant};

const TRIED_FROM: OffsetDateTime = time::macros::datetime!(2026-01-01 0:00 UTC);
/// The parameters that hold the bounds of a scheduled job's period.
pub const PERIOD: [&str; 2] = ["period_start", "period_end"];
/// What stands between the patterns of a list in [`Schedule::cron`].
const BETWEEN_PATTERNS: &str = "; ";

/// A `[[destination.schedule]]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    pub name: String,
    /// One pattern, or the patterns of a list with `; ` between them.
    #[serde(deserialize_with = "one_pattern_or_a_list")]
    pub cron: String,
    pub time_zone: Option<Zone>,
    #[serde(default)]
    pub days_off: Vec<DayOff>,
    #[serde(default)]
    pub missed: Missed,
    /// The delivery key, as a format of the occurrence's local time.
    pub key: Option<String>,
    #[serde(default)]
    pub scope: BTreeMap<String, String>,
    /// Durations from the occurrence.
    pub deadline: Option<String>,
    pub not_after: Option<String>,
}

/// What becomes of occurrences that passed while no host ran.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Missed {
    /// Each gets its job, oldest first.
    #[default]
    Each,
    /// The latest gets a job, whose period covers them all.
    Merge,
}

/// `2026-12-25`, or `12-25` for every year.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "serde_json::Value")]
pub struct DayOff(pub String);

/// The job of one occurrence.
#[derive(Debug, PartialEq, Eq)]
pub struct Occurrence {
    pub at: OffsetDateTime,
    pub key: String,
    pub scope: serde_json::Value,
    pub deadline: Option<OffsetDateTime>,
    pub not_after: Option<OffsetDateTime>,
}

impl Schedule {
    pub fn zone(&self) -> Zone {
        self.time_zone.clone().unwrap_or_default()
    }

    /// The names in its jobs' scope.
    pub fn parameters(&self) -> impl Iterator<Item = &str> {
        self.scope.keys().map(String::as_str).chain(PERIOD)
    }

    pub fn after(&self, time: OffsetDateTime) -> impl Iterator<Item = OffsetDateTime> {
        let (patterns, mut from) = (self.parsed().unwrap_or_default(), Some(time));
        std::iter::from_fn(move || {
            from = self.neighbour(&patterns, from?, true);
            from
        })
    }

    pub fn latest_through(&self, time: OffsetDateTime) -> Option<OffsetDateTime> {
        self.neighbour(&self.parsed().ok()?, time.saturating_add(Duration::SECOND), false)
    }

    /// The job to create now, if one is due. Its period begins at `last`, so that periods have no gaps.
    pub fn due(
        &self,
        destination: Uuid,
        since: OffsetDateTime,
        last: Option<OffsetDateTime>,
        now: OffsetDateTime,
    ) -> Option<Occurrence> {
        let position = Position { since, last, began_at: since, earliest_start: None };
        position.due(self, destination, now).filter(|due| !due.key.is_empty())
    }

    /// Fails with the key of the table that is wrong, and why.
    pub fn check(&self, destination: Uuid, keys: Option<&KeyPattern>) -> Result<(), (&'static str, String)> {
        if !(1..=40).contains(&self.name.len())
            || !self.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        {
            return Err(("name", "a schedule's name has 1 to 40 letters, digits, `-` and `_`".to_owned()));
        }
        let patterns = self.parsed().map_err(|error| ("cron", format!("`cron` cannot be read ({error}); write minute, hour, day, month and weekday, as in \"0 6 * * MON-FRI\"")))?;
        for (key, text) in [("deadline", &self.deadline), ("not_after", &self.not_after)] {
            if text.as_ref().is_some_and(|text| duration(text).is_none()) {
                return Err((
                    key,
                    format!(
                        "`{key}` is counted from the scheduled time: write a duration of up to a year, such as \"2h 30m\""
                    ),
                ));
            }
        }
        let mut seen = Vec::new();
        for at in self.after(TRIED_FROM).take(40) {
            let key = self.key_at(destination, at).map_err(|error| {
                ("key", format!("`key` cannot be read as a format such as \"PAY-%Y%m%d\": {error}"))
            })?;
            let unwanted =
                keys.filter(|keys| !keys.accepts(&key)).map(|keys| format!("does not match `{keys}` of partner.toml"));
            let twice = seen.contains(&key).then(|| "would be given to two runs".to_owned());
            if let Some(why) = check_delivery_key(&key).err().or(unwanted).or(twice) {
                return Err((
                    "key",
                    format!(
                        "the delivery key {key:?} {why}; set `key` to a format of the time, such as \"PAY-%Y%m%d-%H%M\", with %s (the seconds since 1970) if it runs when summer time ends"
                    ),
                ));
            }
            seen.push(key);
        }
        if patterns.iter().any(|cron| self.neighbour_by(cron, TRIED_FROM, true).is_none()) {
            let what = if patterns.len() == 1 { "this schedule" } else { "a pattern of this list" };
            return Err(("cron", format!("{what} would never be due")));
        }
        Ok(())
    }

    pub(crate) fn patterns(&self) -> impl Iterator<Item = &str> {
        self.cron.split(BETWEEN_PATTERNS)
    }

    fn parsed(&self) -> Result<Vec<Cron>, CronError> {
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard).build();
        self.patterns().map(|pattern| parser.parse(pattern)).collect()
    }

    /// The nearest occurrence of any pattern after or before a time.
    fn neighbour(&self, patterns: &[Cron], time: OffsetDateTime, later: bool) -> Option<OffsetDateTime> {
        let nearest = patterns.iter().filter_map(|cron| self.neighbour_by(cron, time, later));
        if later { nearest.min() } else { nearest.max() }
    }

    fn neighbour_by(&self, cron: &Cron, time: OffsetDateTime, later: bool) -> Option<OffsetDateTime> {
        const MOST_DAYS_OFF: usize = 400;
        let mut from = self.zone().at(time);
        for _ in 0..MOST_DAYS_OFF {
            let found = if later {
                cron.find_next_occurrence(&from, false)
            } else {
                cron.find_previous_occurrence(&from, false)
            }
            .ok()?;
            if !self.days_off.iter().any(|day| found.date().to_string().ends_with(&day.0)) {
                return Some(instant(&found));
            }
            from = self.zone().at(instant(&if later { found.end_of_day() } else { found.start_of_day() }.ok()?));
        }
        None
    }

    /// Returns the scope of a period's job: the `parameters` that the period was recorded with, and its start and end.
    pub fn scope_of_period(
        &self,
        parameters: &BTreeMap<String, String>,
        bounds: [OffsetDateTime; 2],
    ) -> serde_json::Value {
        let bounds = PERIOD.map(str::to_owned).into_iter().zip(bounds.map(|bound| self.zone().rfc_3339(bound)));
        parameters.clone().into_iter().chain(bounds).collect()
    }

    /// Returns the delivery key of the run at this time, for a schedule that has no `key`.
    pub fn default_key(&self, destination: Uuid, at: OffsetDateTime) -> String {
        // Keys are unique in a tenant, whose destinations may have schedules of one name.
        let mark = destination.as_u128() % 0xffff_fffb;
        format!("{}-{}-{mark:08x}", self.name, Zone::default().at(at).strftime("%Y%m%dT%H%M%SZ"))
    }

    pub(crate) fn key_at(&self, destination: Uuid, at: OffsetDateTime) -> Result<String, jiff::Error> {
        if let Some(format) = &self.key {
            return jiff::fmt::strtime::format(format, &self.zone().at(at));
        }
        Ok(self.default_key(destination, at))
    }
}

/// How far a schedule's chain of periods has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// No run before this is due.
    pub since: OffsetDateTime,
    /// Where the last period ended.
    pub last: Option<OffsetDateTime>,
    /// When the chain was begun.
    pub began_at: OffsetDateTime,
    /// The first period starts no earlier than this.
    pub earliest_start: Option<OffsetDateTime>,
}

impl Position {
    /// Where the chain's first period starts: at the last scheduled time before the chain was begun.
    pub fn first_start(&self, schedule: &Schedule) -> OffsetDateTime {
        let start = schedule.latest_through(self.began_at).unwrap_or(self.began_at);
        self.earliest_start.map_or(start, |earliest| earliest.max(start))
    }

    /// Where the next period starts.
    pub fn next_start(&self, schedule: &Schedule) -> OffsetDateTime {
        self.last.unwrap_or_else(|| self.first_start(schedule))
    }

    /// The runs that have no job yet, oldest first.
    pub fn coming_runs(&self, schedule: &Schedule) -> impl Iterator<Item = OffsetDateTime> {
        schedule.after(self.last.map_or(self.since, |last| last.max(self.since)))
    }

    /// The job to create now, if one is due. Its key is empty if the schedule's format cannot express its time.
    pub fn due(&self, schedule: &Schedule, destination: Uuid, now: OffsetDateTime) -> Option<Occurrence> {
        let first = self.coming_runs(schedule).next().filter(|at| *at <= now)?;
        let at = match schedule.missed {
            Missed::Each => first,
            Missed::Merge => schedule.latest_through(now).map_or(first, |latest| latest.max(first)),
        };
        let from_then = |text: &Option<String>| at.checked_add(duration(text.as_ref()?)?);
        Some(Occurrence {
            at,
            key: schedule.key_at(destination, at).unwrap_or_default(),
            scope: schedule.scope_of_period(&schedule.scope, [self.next_start(schedule), at]),
            deadline: from_then(&schedule.deadline),
            not_after: from_then(&schedule.not_after),
        })
    }
}

pub(crate) fn one_pattern_or_a_list<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "write `cron` as one pattern in quotes, or as a list of such patterns")]
    enum Written {
        One(String),
        List(Vec<String>),
    }
    Ok(match Written::deserialize(deserializer)? {
        Written::One(pattern) => pattern,
        Written::List(patterns) => patterns.join(BETWEEN_PATTERNS),
    })
}

pub(crate) fn duration(text: &str) -> Option<Duration> {
    Duration::try_from(humantime::parse_duration(text).ok()?)
        .ok()
        .filter(|duration| duration.is_positive() && duration.whole_days() <= 366)
}

impl TryFrom<serde_json::Value> for DayOff {
    type Error = &'static str;

    fn try_from(value: serde_json::Value) -> Result<Self, &'static str> {
        // A date of TOML without quotes arrives as a table around its text.
        let text =
            value.as_object().and_then(|table| table.values().next()).unwrap_or(&value).as_str().unwrap_or_default();
        let is_date = |text: &str| text.parse::<jiff::civil::Date>().is_ok_and(|date| date.to_string() == text);
        (is_date(text) || is_date(&format!("2000-{text}")))
            .then(|| Self(text.to_owned()))
            .ok_or("write a day off as 2026-12-25, or in quotes as 12-25 for every year")
    }
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    fn berlin(text: &str) -> Schedule {
        toml::from_str(&format!("name = 'a'\ntime_zone = 'Europe/Berlin'\n{text}")).unwrap()
    }

    /// Returns the periods of the jobs that a host creates if it polls at these times.
    fn periods(schedule: &Schedule, since: OffsetDateTime, minutes: impl Iterator<Item = i64>) -> Vec<String> {
        let (mut last, mut all) = (None, Vec::new());
        for now in minutes.map(|minutes| since + Duration::minutes(minutes)) {
            while let Some(due) = schedule.due(Uuid::nil(), since, last, now) {
                all.push(PERIOD.map(|bound| due.scope[bound].as_str().unwrap()[5..22].replace(":00+", "+")).join(" "));
                last = Some(due.at);
            }
        }
        all
    }

    #[test]
    fn a_fixed_time_is_due_once_a_day_across_both_changes_of_summer_time() {
        for missed in ["each", "merge"] {
            let schedule = berlin(&format!("cron = '30 2 * * *'\nmissed = '{missed}'"));
            let two_days = |since| periods(&schedule, since, (0..2880).step_by(10));
            assert_eq!(
                two_days(datetime!(2026-03-28 12:00 UTC)),
                ["03-28T02:30+01 03-29T03:00+02", "03-29T03:00+02 03-30T02:30+02"]
            );
            assert_eq!(
                two_days(datetime!(2026-10-24 12:00 UTC)),
                ["10-24T02:30+02 10-25T02:30+02", "10-25T02:30+02 10-26T02:30+01"]
            );
        }
        let hourly = periods(&berlin("cron = '0 * * * *'"), datetime!(2026-10-24 23:30 UTC), 0..100);
        assert_eq!(hourly, ["10-25T01:00+02 10-25T02:00+02", "10-25T02:00+02 10-25T02:00+01"]);
    }

    #[test]
    fn periods_cover_days_off_and_outages() {
        let after_an_outage = |more: &str| {
            let schedule = berlin(&format!("cron = '0 6 * * MON-FRI'\ndays_off = [2026-12-24, '12-25']\n{more}"));
            periods(&schedule, datetime!(2026-12-24 0:00 UTC), [6 * 1440].into_iter())
        };
        assert_eq!(after_an_outage(""), ["12-23T06:00+01 12-28T06:00+01", "12-28T06:00+01 12-29T06:00+01"]);
        assert_eq!(after_an_outage("missed = 'merge'"), ["12-23T06:00+01 12-29T06:00+01"]);
    }

    #[test]
    fn the_patterns_of_a_list_share_one_chain_of_periods() {
        let schedule = berlin("cron = ['30 14 * * *', '0 6 * * *', '0 6 * * MON']");
        assert_eq!(
            periods(&schedule, datetime!(2026-12-28 0:00 UTC), [1440].into_iter()),
            ["12-27T14:30+01 12-28T06:00+01", "12-28T06:00+01 12-28T14:30+01"]
        );
    }

    #[test]
    fn the_forms_of_the_manual_mean_the_days_that_it_says() {
        for (days, meant) in [
            ("* * 1", "04 11 18 25"),
            ("* * 0", "03 10 17 24 31"),
            ("* * 7", "03 10 17 24 31"),
            ("? * MON#1", "04"),
            ("* * FRI#L", "29"),
            ("1-7 * +MON", "04"),
            ("1-3 * MON", "01 02 03 04 11 18 25"),
            ("L * *", "31"),
            ("LW * *", "29"),
            ("16W * *", "15"),
        ] {
            let schedule = berlin(&format!("cron = '0 6 {days}'"));
            let january = schedule.after(datetime!(2027-01-01 0:00 UTC)).take_while(|at| at.ordinal() <= 31);
            assert_eq!(january.map(|at| format!("{:02}", at.day())).collect::<Vec<_>>().join(" "), meant, "{days}");
        }
    }

    #[test]
    fn a_schedule_that_cannot_work_names_its_key() {
        for (text, key) in [
            ("cron = '6:00'", "cron"),
            ("cron = '0 6 30 2 *'", "cron"),
            ("cron = []", "cron"),
            ("cron = ['0 6 * * *', '0 6 30 2 *']", "cron"),
            ("cron = '0 6,7 * * *'\nkey = '%F'", "key"),
            ("cron = '@daily'\ndeadline = '08:00'", "deadline"),
        ] {
            assert_eq!(berlin(text).check(Uuid::nil(), None).unwrap_err().0, key);
        }
    }
}
