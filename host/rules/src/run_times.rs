//! The times of a schedule's runs: those of its cron patterns, with the runs on days off skipped or moved.
//!
//! A run moves to the same time of day on a working day. So each working day has the runs of a stretch of days: its own,
//! and those of the days off next to it. The stretches follow each other without a gap, which keeps the search in order.
//! By default only a monthly run moves. It stays in its month, in which its pattern has no other day that it could pass.

use croner::Cron;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use time::{Duration, OffsetDateTime};

use crate::calendar::OnDayOff;
use crate::placeholders::Calendar;
use crate::zone::{Zone, instant};

/// A search gives up after this many days off.
const MOST_DAYS_OFF: usize = 400;

pub(crate) struct RunTimes {
    pub patterns: Vec<Cron>,
    pub zone: Zone,
    pub days_off: Calendar,
    pub on_day_off: OnDayOff,
    /// The days to which no run moves, besides `days_off`.
    pub weekend: Calendar,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Run {
    pub at: OffsetDateTime,
    /// The time that the pattern gives. Of several runs that move to one moment, it is that of the nearest.
    pub unmoved: OffsetDateTime,
}

/// Which way to search from a time. The time itself is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Later,
    Earlier,
}

impl RunTimes {
    /// The nearest run of any pattern.
    pub fn neighbour(&self, time: OffsetDateTime, direction: Direction) -> Option<Run> {
        nearest(time, self.patterns.iter().filter_map(|cron| self.neighbour_by(cron, time, direction)))
    }

    pub fn neighbour_by(&self, cron: &Cron, time: OffsetDateTime, direction: Direction) -> Option<Run> {
        let mut from = self.zone.at(time);
        let towards_working_day = match self.on_day_off {
            OnDayOff::Before => Direction::Earlier,
            OnDayOff::After => Direction::Later,
            OnDayOff::Auto | OnDayOff::Skip | OnDayOff::Run => {
                // A monthly run may have moved past `time`, so the search cannot start from there.
                let moved_in = |day| self.moved_in_month(cron, day, time, direction);
                if let Some(run) = moved_in(from.date()) {
                    return Some(run);
                }
                for _ in 0..MOST_DAYS_OFF {
                    let found = direction.find(cron, &from)?;
                    if self.works_on(found.date()) {
                        return Some(Run { at: instant(&found), unmoved: instant(&found) });
                    } else if let Some(run) = moved_in(found.date()) {
                        return Some(run);
                    }
                    from = self.end_of(found.date(), direction)?;
                }
                return None;
            }
        };
        // The stretch that contains `time` may have no further run. The next stretch in which the pattern matches has
        // one.
        let mut day = from.date();
        for _ in 0..MOST_DAYS_OFF {
            let working_day = towards_working_day.days_from(day).find(|day| self.works_on(*day))?;
            let days_off = towards_working_day.opposite().days_from(working_day).skip(1);
            let days_off: Vec<Date> = days_off.take_while(|day| !self.works_on(*day)).collect();
            let moved = days_off.iter().filter_map(|day| self.moved(cron, *day, working_day, time, direction));
            if let Some(run) = nearest(time, moved.chain(self.on_day(cron, working_day, time, direction))) {
                return Some(run);
            }
            let last = days_off.last().copied().filter(|_| direction != towards_working_day).unwrap_or(working_day);
            day = direction.find(cron, &self.end_of(last, direction)?)?.date();
        }
        None
    }

    /// True if a pattern has only one day in some month of the year that begins with its first run after `time`.
    pub fn has_monthly_runs(&self, time: OffsetDateTime) -> bool {
        self.patterns.iter().any(|cron| {
            let first = Direction::Later.find(cron, &self.zone.at(time)).map(|run| run.date());
            let months = std::iter::successors(first, |day| day.last_of_month().tomorrow().ok());
            months.take(12).any(|day| self.only_day_in_month(cron, day).is_some())
        })
    }

    fn works_on(&self, day: Date) -> bool {
        self.days_off.is_working_day(&day.to_string()).unwrap_or(true)
    }

    /// The pattern's day in the month of `day`, if it has exactly one.
    fn only_day_in_month(&self, cron: &Cron, day: Date) -> Option<Date> {
        let next_in_month = |after: Date| {
            let found = Direction::Later.find(cron, &self.end_of(after, Direction::Later)?)?;
            Some(found.date()).filter(|found| *found <= day.last_of_month())
        };
        next_in_month(day.first_of_month().yesterday().ok()?).filter(|first| next_in_month(*first).is_none())
    }

    /// The nearest run that [`OnDayOff::Auto`] moves within the month of `day`.
    fn moved_in_month(&self, cron: &Cron, day: Date, time: OffsetDateTime, direction: Direction) -> Option<Run> {
        if self.on_day_off != OnDayOff::Auto {
            return None;
        }
        let day_off = self.only_day_in_month(cron, day).filter(|day| !self.works_on(*day))?;
        let in_month = |way: Direction| way.days_from(day_off).take_while(|day| day.month() == day_off.month());
        let mut days = in_month(Direction::Later).chain(in_month(Direction::Earlier));
        let to = days.find(|day| self.works_on(*day) && self.weekend.is_working_day(&day.to_string()) == Ok(true))?;
        self.moved(cron, day_off, to, time, direction)
    }

    /// The nearest of the working day's own runs.
    fn on_day(&self, cron: &Cron, day: Date, time: OffsetDateTime, direction: Direction) -> Option<Run> {
        let mut from = self.zone.at(time);
        if direction.leads(from.date(), day) {
            from = self.end_of(direction.opposite().days_from(day).nth(1)?, direction)?;
        }
        let at = instant(&direction.find(cron, &from).filter(|found| found.date() == day)?);
        Some(Run { at, unmoved: at })
    }

    /// The nearest of the runs that move from a day off to a working day.
    fn moved(&self, cron: &Cron, day_off: Date, to: Date, time: OffsetDateTime, direction: Direction) -> Option<Run> {
        let local = self.zone.at(time);
        let start = if local.date() == to {
            day_off.to_datetime(local.time())
        } else if direction.leads(local.date(), to) {
            direction.opposite().days_from(day_off).nth(1)?.to_datetime(direction.last_second())
        } else {
            return None;
        };
        // The pattern is read in UTC, so that a change of the clocks on the day off does not change the time of day.
        let start = start.to_zoned_datetime(TimeZone::UTC).ok()?;
        let times = std::iter::successors(direction.find(cron, &start), |found| direction.find(cron, found));
        times.take_while(|found| found.date() == day_off).find_map(|found| {
            let at = self.first_instant(to.to_datetime(found.time()))?;
            direction
                .leads(time.truncate_to_second(), at)
                .then_some(Run { at, unmoved: self.first_instant(found.datetime())? })
        })
    }

    /// As for a fixed time of a pattern: a time that the clocks skip is the end of the gap, and one that they repeat is the first.
    fn first_instant(&self, local: DateTime) -> Option<OffsetDateTime> {
        let zone = self.zone.rules();
        let earlier = zone.to_ambiguous_timestamp(local).earlier().ok()?;
        let exists = zone.to_datetime(earlier) == local;
        let at = if exists { earlier } else { zone.following(earlier).next()?.timestamp() };
        OffsetDateTime::from_unix_timestamp(at.as_second()).ok()
    }

    /// The last second of a day in the direction of the search.
    fn end_of(&self, day: Date, direction: Direction) -> Option<jiff::ZonedDateTime> {
        let start_of = |day: Date| self.first_instant(day.to_datetime(Time::midnight()));
        Some(self.zone.at(match direction {
            Direction::Later => start_of(day.tomorrow().ok()?)? - Duration::SECOND,
            Direction::Earlier => start_of(day)?,
        }))
    }
}

fn nearest(time: OffsetDateTime, runs: impl Iterator<Item = Run>) -> Option<Run> {
    runs.min_by_key(|run| ((run.at - time).abs(), (run.unmoved - run.at).abs()))
}

impl Direction {
    const fn opposite(self) -> Self {
        match self {
            Self::Later => Self::Earlier,
            Self::Earlier => Self::Later,
        }
    }

    /// True if going this way from `from` comes to `to`.
    fn leads<T: Ord + Copy>(self, from: T, to: T) -> bool {
        match self {
            Self::Later => from < to,
            Self::Earlier => to < from,
        }
    }

    /// This day, and those that follow it this way.
    fn days_from(self, day: Date) -> impl Iterator<Item = Date> {
        let next = move |day: &Date| match self {
            Self::Later => day.tomorrow().ok(),
            Self::Earlier => day.yesterday().ok(),
        };
        std::iter::successors(Some(day), next).take(MOST_DAYS_OFF)
    }

    const fn last_second(self) -> Time {
        match self {
            Self::Later => jiff::civil::time(23, 59, 59, 0),
            Self::Earlier => Time::midnight(),
        }
    }

    fn find(self, cron: &Cron, from: &jiff::ZonedDateTime) -> Option<jiff::ZonedDateTime> {
        match self {
            Self::Later => cron.find_next_occurrence(from, false).ok(),
            Self::Earlier => cron.find_previous_occurrence(from, false).ok(),
        }
    }
}
