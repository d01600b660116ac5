//! Predicts whether a scheduled run would get the same file name or delivery key as the run before or after it.
//!
//! Such a run is skipped, and the next one covers its period. A name that never changes is no clash in this sense,
//! because waiting would not help.

use time::{Duration, OffsetDateTime};
use uuid::Uuid;

use super::{Position, Schedule};
use crate::name_values::{filled_name, of_job};
use crate::zone::Zone;

/// After this time, every part of a date and a time has changed.
const MUCH_LATER: Duration = Duration::seconds(((400 * 24 + 1) * 60 + 1) * 60 + 1);

/// How a destination names its files, if each name is used only once.
#[derive(Debug, Clone, Copy)]
pub struct Naming<'a> {
    /// The setting `name` of a built-in destination plugin.
    pub setting: &'a str,
    pub zone: Option<&'a Zone>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Clash {
    KeyOfLast(String),
    NameOfLast(String),
    /// Files are named after their period's start, and the short period after a change starts on the same day as the next.
    NameOfNext(String),
}

impl Clash {
    /// The clash of the schedule's next run, which is at `run`. It assumes that the last run was named by the same rules.
    pub fn of(
        schedule: &Schedule,
        position: &Position,
        destination: Uuid,
        naming: Option<Naming<'_>>,
        run: OffsetDateTime,
    ) -> Option<Self> {
        let (last, key) = (position.last?, schedule.key_at(destination, run).ok()?);
        let was_moved = || schedule.latest_through(last) != Some(last);
        if schedule.key_at(destination, last).is_ok_and(|taken| taken == key) && was_moved() {
            return Some(Self::KeyOfLast(key));
        }
        let Naming { setting, zone } = naming?;
        let zone = zone.cloned().unwrap_or_default();
        let name_of = |start, end| {
            let scope = schedule.scope_of_period(&schedule.scope, [start, end]);
            filled_name(setting, &of_job(end, &zone, &scope, schedule.calendar.as_ref()))
        };
        let name = name_of(last, run);
        // What is not filled in, such as a key or a serial number, may tell the two apart.
        if name.contains('{') {
            return None;
        }
        if setting.contains("{period_start") {
            let mut later = schedule.after(run);
            let (next, third) = (later.next()?, later.next()?);
            let clashes = name == name_of(run, next) && name_of(last, next) != name_of(next, third);
            return clashes.then_some(Self::NameOfNext(name));
        }
        let clashes = name == name_of(last, last) && name != name_of(last, run.saturating_add(MUCH_LATER));
        clashes.then_some(Self::NameOfLast(name))
    }
}

impl std::fmt::Display for Clash {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::KeyOfLast(key) => write!(to, "the previous run has the same delivery key, {key}"),
            Self::NameOfLast(name) => write!(to, "the previous run's file has the same name, {name}"),
            Self::NameOfNext(name) => write!(to, "the next run needs the same file name, {name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn a_run_that_was_moved_to_a_later_hour_clashes_only_if_waiting_helps() {
        let (last, run) = (datetime!(2027-01-05 6:00 UTC), datetime!(2027-01-05 12:35 UTC));
        let position =
            Position { since: last + Duration::HOUR, last: Some(last), began_at: last, earliest_start: None };
        let clash = |setting, key: Option<&str>, zone: &str| {
            let schedule =
                Schedule { cron: "35 12 * * *".to_owned(), key: key.map(str::to_owned), ..Schedule::default() };
            let zone = Zone::try_from(zone.to_owned()).unwrap();
            Clash::of(&schedule, &position, Uuid::nil(), Some(Naming { setting, zone: Some(&zone) }), run)
        };
        assert_eq!(clash("o-{date-1}", None, "UTC"), Some(Clash::NameOfLast("o-20270104".to_owned())));
        assert_eq!(clash("o-{period_start}", None, "UTC"), Some(Clash::NameOfNext("o-20270105".to_owned())));
        assert_eq!(clash("{key}", Some("P%Y%m%d"), "UTC"), Some(Clash::KeyOfLast("P20270105".to_owned())));
        assert_eq!(clash("{date}", None, "Pacific/Auckland"), None);
        for setting in ["orders.csv", "{date}{time}", "{date}{key}", "{date}{serial:3}", "{period_start}{period_end}"] {
            assert_eq!(clash(setting, None, "UTC"), None, "{setting}");
        }
    }
}
