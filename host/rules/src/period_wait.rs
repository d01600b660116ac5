//! Decides whether the build of a period waits for transactions in its source.
//!
//! A transaction that spans the end of a period can commit rows with times inside it. A build that comes first misses
//! them, and the next period begins too late for them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use time::OffsetDateTime;

const LONGEST_WAIT: Duration = Duration::from_mins(5);
const SHORTEST_DELAY: Duration = Duration::from_secs(1);
const LONGEST_DELAY: Duration = Duration::from_secs(30);
/// A period that ends later than this by the source's clock is meant to be built early.
pub const CLOCK_TOLERANCE: Duration = Duration::from_mins(1);

/// The open transactions of a source that have written something, as far as the query's database role can see them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpenWriters {
    /// When the oldest of those with a known start began.
    pub earliest_start: Option<OffsetDateTime>,
    /// The lowest and the highest id of those whose start is hidden. Ids grow with time.
    pub undated: Option<RangeInclusive<i64>>,
}

/// What a build does. Among several queries, the last of these decides.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeriodStep {
    #[default]
    Build,
    /// The wait has run out, so the file may lack rows.
    BuildAndReport,
    Wait,
}

/// What a job remembers of its wait from one attempt to the next.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeriodWait {
    /// The time since the job first waited. `None` if it has not.
    pub waited: Option<Duration>,
    /// For each source, the highest id that a transaction can have if it was open at the end of the period.
    pub last_writers: BTreeMap<String, i64>,
}

impl PeriodWait {
    /// Decides for a period that ends at `end`, from what the source has shown when its clock said `now`.
    pub fn step(&mut self, end: OffsetDateTime, source: &str, now: OffsetDateTime, open: &OpenWriters) -> PeriodStep {
        if end > now + CLOCK_TOLERANCE {
            return PeriodStep::Build;
        }
        // By a clock that is behind Waybill's, rows are still being added to the period.
        let must_wait = end > now || {
            // Without their starts, the transactions at the first check stand for those at the end of the period. Long
            // after that end, they say nothing about it.
            let undated = open.undated.as_ref();
            let newest = undated.filter(|_| now < end + LONGEST_WAIT).map_or(0, |ids| *ids.end());
            let last = *self.last_writers.entry(source.to_owned()).or_insert(newest);
            open.earliest_start.is_some_and(|start| start < end) || undated.is_some_and(|ids| *ids.start() <= last)
        };
        if !must_wait {
            PeriodStep::Build
        } else if self.waited.is_some_and(|waited| waited >= LONGEST_WAIT) {
            PeriodStep::BuildAndReport
        } else {
            PeriodStep::Wait
        }
    }

    /// The time until the next attempt. It doubles, because most transactions end within moments.
    pub fn delay(&self) -> Duration {
        let waited = self.waited.unwrap_or_default();
        waited.min(LONGEST_WAIT.saturating_sub(waited)).clamp(SHORTEST_DELAY, LONGEST_DELAY)
    }
}

#[cfg(test)]
mod tests {
    use super::PeriodStep::{Build, BuildAndReport, Wait};
    use super::*;

    /// The times are in seconds after the end of the period.
    fn step(wait: &mut PeriodWait, now: i64, start: Option<i64>, undated: Option<RangeInclusive<i64>>) -> PeriodStep {
        let at = |seconds| OffsetDateTime::UNIX_EPOCH + time::Duration::seconds(seconds);
        wait.step(at(0), "shop", at(now), &OpenWriters { earliest_start: start.map(at), undated })
    }

    #[test]
    fn a_first_build_waits_only_for_what_can_still_add_rows_to_its_period() {
        for (now, start, undated, expected) in [
            (1, None, None, Build),
            (1, Some(-1), None, Wait),
            (1, Some(0), None, Build),
            (3600, Some(-1), None, Wait),
            (1, None, Some(7..=9), Wait),
            (300, None, Some(7..=9), Build),
            (-2, None, None, Wait),
            (-61, Some(-70), None, Build),
        ] {
            assert_eq!(step(&mut PeriodWait::default(), now, start, undated), expected, "{now} {start:?}");
        }
    }

    #[test]
    fn transactions_without_a_start_count_only_if_the_first_check_has_seen_them() {
        let mut wait = PeriodWait::default();
        assert_eq!(step(&mut wait, -2, None, Some(1..=2)), Wait);
        assert_eq!(step(&mut wait, 1, None, Some(7..=9)), Wait);
        assert_eq!(step(&mut wait, 2, None, Some(9..=20)), Wait);
        assert_eq!(step(&mut wait, 4, None, Some(10..=30)), Build);
    }

    #[test]
    fn the_wait_ends_after_five_minutes() {
        let (mut wait, mut attempts) = (PeriodWait::default(), 1);
        while step(&mut wait, 1, Some(-1), None) == Wait {
            wait.waited = Some(wait.waited.unwrap_or_default() + wait.delay());
            attempts += 1;
        }
        assert_eq!((wait.waited, attempts), (Some(LONGEST_WAIT), 16));
        assert_eq!(step(&mut wait, 301, Some(-1), None), BuildAndReport);
        assert_eq!(step(&mut wait, 301, Some(5), None), Build);
    }
}
