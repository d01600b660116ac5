//! Schedules: when a destination's jobs are due, and which period, scope and delivery key each one gets.

pub mod clash;

use std::collections::BTreeMap;

use croner::CronError;
use croner::parser::{CronParser, FixedTimeRule};
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};
use uuid::Uuid;

use crate::calendar::{DestinationCalendar, OnDayOff, is_day_off};
use crate::job::delivery_key::{KeyPattern, check_delivery_key};
use crate::placeholders::Calendar;
use crate::run_times::{Direction, RunTimes};
use crate::zone::Zone;

const TRIED_FROM: OffsetDateTime = time::macros::datetime!(2026-01-01 0:00 UTC);
/// The parameters that hold the bounds of a scheduled job's period.
pub const PERIOD: [&str; 2] = ["period_start", "period_end"];
/// The separator between the patterns of a list in [`Schedule::cron`].
const BETWEEN_PATTERNS: &str = "; ";

/// A `[[destination.schedule]]`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    pub name: String,
    /// One pattern, or the patterns of a list with `; ` between them.
    #[serde(deserialize_with = "one_pattern_or_a_list")]
    pub cron: String,
    pub time_zone: Option<Zone>,
    #[serde(default)]
    pub days_off: Vec<DayOff>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_day_off: Option<OnDayOff>,
    /// A copy of the destination's calendar, so that the stored definition alone says when the runs are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub calendar: Option<DestinationCalendar>,
    #[serde(default)]
    pub missed: Missed,
    /// The delivery key, as a format of the local time that the pattern gives. Moving a run does not change it.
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
        let (times, mut from) = (self.run_times().ok(), Some(time));
        std::iter::from_fn(move || {
            from = times.as_ref()?.neighbour(from?, Direction::Later).map(|run| run.at);
            from
        })
    }

    pub fn latest_through(&self, time: OffsetDateTime) -> Option<OffsetDateTime> {
        Some(self.run_times().ok()?.neighbour(time.saturating_add(Duration::SECOND), Direction::Earlier)?.at)
    }

    /// What becomes of its runs on days off, or `None` if it has no days off.
    pub fn rule_for_days_off(&self) -> Option<OnDayOff> {
        let by_default = || if self.moves_monthly_runs() { OnDayOff::Auto } else { OnDayOff::Skip };
        self.on_day_off.or_else(|| self.has_days_off().then(by_default))
    }

    /// True if it has days off, and monthly or rarer runs that move away from them by [`OnDayOff::Auto`].
    pub fn moves_monthly_runs(&self) -> bool {
        self.rule() == OnDayOff::Auto && self.run_times().is_ok_and(|times| times.has_monthly_runs(TRIED_FROM))
    }

    const fn has_days_off(&self) -> bool {
        self.calendar.is_some() || !self.days_off.is_empty()
    }

    /// The rule that the search for runs applies. Without days off, the default has nothing to move.
    fn rule(&self) -> OnDayOff {
        match self.on_day_off.unwrap_or_default() {
            OnDayOff::Auto if !self.has_days_off() => OnDayOff::Skip,
            rule => rule,
        }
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
        if self.patterns().any(lacks_seconds_before_a_year) {
            return Err((
                "cron",
                "`cron` has six fields, so the first one means seconds; for a pattern from AWS, leave out the year at \
                 its end and write weekdays by their names, as in \"0 6 ? * MON-FRI\""
                    .to_owned(),
            ));
        }
        let times = self.run_times().map_err(|error| ("cron", format!("`cron` cannot be read ({error}); write minute, hour, day, month and weekday, as in \"0 6 * * MON-FRI\"")))?;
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
                        "the delivery key {key:?} {why}; set `key` to a format of the time, such as \
                         \"PAY-%Y%m%d-%H%M\", with %s (the seconds since 1970) if it runs when daylight saving time \
                         ends"
                    ),
                ));
            }
            seen.push(key);
        }
        if times.patterns.iter().any(|cron| times.neighbour_by(cron, TRIED_FROM, Direction::Later).is_none()) {
            let what = if times.patterns.len() == 1 { "this schedule" } else { "a pattern of this list" };
            let skips = self.calendar.is_some() && matches!(times.on_day_off, OnDayOff::Auto | OnDayOff::Skip);
            let hint =
                if skips { "; to run on the calendar's weekend or days off, set `on_day_off = \"run\"`" } else { "" };
            return Err(("cron", format!("{what} would never be due{hint}")));
        }
        Ok(())
    }

    pub(crate) fn patterns(&self) -> impl Iterator<Item = &str> {
        self.cron.split(BETWEEN_PATTERNS)
    }

    pub(crate) fn run_times(&self) -> Result<RunTimes, CronError> {
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard).build();
        let (on_day_off, weekend) = (self.rule(), Calendar::default());
        let of_destination = self.calendar.as_ref().map(|calendar| &calendar.days_off);
        let calendar = match on_day_off {
            OnDayOff::Auto | OnDayOff::Skip => of_destination,
            OnDayOff::Before | OnDayOff::After => of_destination.or(Some(&weekend)),
            OnDayOff::Run => None,
        };
        let own = self.days_off.iter().map(|day| day.0.as_str());
        Ok(RunTimes {
            patterns: self.patterns().map(|pattern| parser.parse(pattern)).collect::<Result<_, _>>()?,
            zone: self.zone(),
            days_off: Calendar::new(calendar.into_iter().flat_map(Calendar::days_off).chain(own)),
            on_day_off,
            weekend: if self.calendar.is_some() { Calendar::new(Vec::<String>::new()) } else { weekend },
        })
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
            // December's run keeps its key when it moves into January, so moving never makes two keys equal.
            let run = self.run_times().ok().and_then(|times| times.neighbour(at - Duration::SECOND, Direction::Later));
            let unmoved = run.filter(|run| run.at == at).map_or(at, |run| run.unmoved);
            return jiff::fmt::strtime::format(format, &self.zone().at(unmoved));
        }
        Ok(self.default_key(destination, at))
    }
}

/// A schedule's progress. Its periods form a chain, in which each begins where the last one ended.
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
        schedule.after(self.done_through())
    }

    /// The next run and why it must be skipped, if it exists only because a monthly run has moved, and the day that it
    /// has moved from is already dealt with. Releases before `upgraded_at` skipped such runs.
    pub fn outdated_move(
        &self,
        schedule: &Schedule,
        upgraded_at: OffsetDateTime,
    ) -> Option<(OffsetDateTime, &'static str)> {
        if schedule.rule() != OnDayOff::Auto {
            return None;
        }
        let run = schedule.run_times().ok()?.neighbour(self.done_through(), Direction::Later)?;
        let why = if run.at == run.unmoved {
            return None;
        } else if self.last == Some(run.unmoved) {
            "it has already taken place on the day that is now a day off"
        } else if self.began_at < upgraded_at && run.at.min(run.unmoved) < upgraded_at {
            "it was due before the upgrade, when a run on a day off did not move yet"
        } else {
            return None;
        };
        Some((run.at, why))
    }

    fn done_through(&self) -> OffsetDateTime {
        self.last.map_or(self.since, |last| last.max(self.since))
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

/// True for the six fields of AWS, whose `?` would be read as the hour or the month here.
fn lacks_seconds_before_a_year(pattern: &str) -> bool {
    matches!(pattern.split_whitespace().collect::<Vec<_>>()[..], [_, _, "?", _, _, _] | [_, _, _, _, "?", _])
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
        is_day_off(text)
            .then(|| Self(text.to_owned()))
            .ok_or("write a day off as 2026-12-25, or in quotes as 12-25 for every year")
    }
}

#[cfg(test)]
mod tests;
