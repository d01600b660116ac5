//! Finds a destination's violations: reasons why a partner may lack data although no delivery has failed.
//!
//! Examples are owed rows that no job picks up, and a balance that has not run. Time alone never ends a violation, and
//! neither does disabling the destination.

pub mod delivery;
pub mod file_facts;
pub mod list_facts;
pub mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use time::{Duration, OffsetDateTime};

/// How long something may be due before it needs a person. It allows for a short maintenance or a corrected edit.
const GRACE: Duration = Duration::HOUR;
/// How long owed rows wait for a job if nothing says when one will come.
const LONGEST_WAIT_FOR_A_JOB: Duration = Duration::days(2);
/// The same for rows that a balance has found. Most of those are just new, and jobs may come weekly.
const LONGEST_WAIT_AFTER_A_BALANCE: Duration = Duration::days(7);
/// How long the contract may skip exports as too small, so that their rows can add up to a file.
const LONGEST_TIME_SKIPPED: Duration = Duration::days(7);
/// A balance runs daily, and may be a day late.
const LONGEST_TIME_WITHOUT_BALANCE: Duration = Duration::days(2);

#[derive(Debug, Clone)]
pub struct DestinationFacts {
    pub now: OffsetDateTime,
    pub is_enabled: bool,
    pub is_retired: bool,
    /// Since when its oldest queued job has been due. It is only needed for a disabled destination.
    pub job_due_since: Option<OffsetDateTime>,
    pub schedules: Vec<PlannedRuns>,
    pub removed_schedules: Vec<RemovedSchedule>,
    pub owed: Vec<OwedRows>,
    /// For a destination without a ledger: when the first export after the last delivery was skipped as too small.
    pub skipped_since: Option<OffsetDateTime>,
    /// `None` if it is not balanced daily, or if there is nothing to balance yet.
    pub balance: Option<Balance>,
    /// Why the full balance cannot finish, although the shorter daily one does.
    pub why_not_fully_balanced: Option<String>,
    /// When a balance last found a sent row whose amount has changed, or whose key was reused.
    pub rows_changed_at: Option<OffsetDateTime>,
    /// The keys of the newest jobs that a restore has lost, and that nothing has made up for.
    pub lost_jobs: Vec<String>,
    /// The keys of the newest files whose answer is more than a week overdue. Until then, each has an item of its own.
    pub unanswered: Vec<String>,
    /// The partner's newest files that count for no delivery, and were last checked more than a week ago.
    pub unclear_answers: Vec<String>,
}

/// An active schedule.
#[derive(Debug, Clone)]
pub struct PlannedRuns {
    pub scope: BTreeMap<String, String>,
    pub last: Option<OffsetDateTime>,
    /// The first run that has no job yet. It may lie in the past.
    pub next: Option<OffsetDateTime>,
}

/// A schedule that was removed before its last period was exported, and whose remaining time nobody has given up.
#[derive(Debug, Clone)]
pub struct RemovedSchedule {
    pub name: String,
    pub first_missed_run: OffsetDateTime,
    /// Another schedule exports what this one would have.
    pub is_replaced: bool,
}

/// The rows that wait for the next file of one query with one set of parameters.
#[derive(Debug, Clone)]
pub struct OwedRows {
    pub query: String,
    /// The parameters that select them, as far as those are known.
    pub scope: BTreeMap<String, String>,
    /// When they became owed, or a build last read them.
    pub since: OffsetDateTime,
    /// When an export with these rows was first skipped as too small.
    pub skipped_since: Option<OffsetDateTime>,
    pub is_found_by_balance: bool,
    /// A job with these parameters is due or running.
    pub has_job: bool,
    /// When another program is expected to create its first job after that.
    pub expected_job: Option<OffsetDateTime>,
    /// How many rows the last two files left over because of `max_rows`, the newest first.
    pub backlogs: Vec<u32>,
}

#[derive(Debug, Clone)]
pub enum Balance {
    /// The last one failed or could not run a query, for this reason.
    Incomplete(String),
    /// None has ended since this time.
    AwaitedSince(OffsetDateTime),
    /// It cannot start, for a cause that needs a person anyway.
    Blocked,
}

/// A reason why the destination needs attention.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Violation {
    /// Something is due, and waits because the destination is disabled.
    DueWhileDisabled,
    ScheduleRemoved {
        name: String,
        first_missed_run: OffsetDateTime,
    },
    /// A scheduled run has not taken the owed rows.
    RowsPassedOver {
        query: String,
    },
    /// No schedule takes the owed rows, and no job has come in time.
    RowsWithoutJob {
        query: String,
    },
    BacklogGrows {
        query: String,
    },
    /// No file has made up for an export that was skipped as too small.
    SkippedAsTooSmall,
    BalanceIncomplete {
        why: String,
    },
    BalanceOverdue,
    FullBalanceFails(String),
    RowsChanged(OffsetDateTime),
    JobsLost(Vec<String>),
    Unanswered(Vec<String>),
    UnclearAnswers(Vec<String>),
}

impl DestinationFacts {
    /// Lists the destination's violations. It is empty if all is well.
    pub fn violations(&self) -> Vec<Violation> {
        let any = |names: &[String]| (!names.is_empty()).then(|| names.to_vec());
        let mut all = Vec::from_iter(any(&self.unanswered).map(Violation::Unanswered));
        if self.is_retired {
            // A retired destination gets no more files. Its unfinished work is reported separately, as a concern.
            return all;
        }
        all.extend(any(&self.unclear_answers).map(Violation::UnclearAnswers));
        all.extend(any(&self.lost_jobs).map(Violation::JobsLost));
        all.extend(self.rows_changed_at.map(Violation::RowsChanged));
        all.extend(self.why_not_fully_balanced.clone().map(Violation::FullBalanceFails));
        all.extend(self.due_while_disabled());
        let removed = self.removed_schedules.iter().filter_map(|one| self.of_removed_schedule(one));
        let rows =
            self.owed.iter().filter_map(|rows| self.of_skipped(rows.skipped_since).or_else(|| self.of_owed_rows(rows)));
        for violation in removed.chain(rows).chain(self.of_skipped(self.skipped_since)).chain(self.of_balance()) {
            if !all.contains(&violation) {
                all.push(violation);
            }
        }
        all
    }

    fn is_overdue(&self, due: OffsetDateTime) -> bool {
        self.now - due > GRACE
    }

    fn due_while_disabled(&self) -> Option<Violation> {
        let mut due = self.schedules.iter().filter_map(|runs| runs.next).chain(self.job_due_since);
        (!self.is_enabled && due.any(|due| self.is_overdue(due))).then_some(Violation::DueWhileDisabled)
    }

    fn of_removed_schedule(&self, removed: &RemovedSchedule) -> Option<Violation> {
        let RemovedSchedule { name, first_missed_run, is_replaced } = removed.clone();
        (!is_replaced && self.is_overdue(first_missed_run))
            .then_some(Violation::ScheduleRemoved { name, first_missed_run })
    }

    fn of_skipped(&self, since: Option<OffsetDateTime>) -> Option<Violation> {
        let violation = if self.is_enabled { Violation::SkippedAsTooSmall } else { Violation::DueWhileDisabled };
        (self.now - since? > LONGEST_TIME_SKIPPED).then_some(violation)
    }

    fn of_owed_rows(&self, rows: &OwedRows) -> Option<Violation> {
        let query = rows.query.clone();
        if matches!(rows.backlogs[..], [latest, before] if before > 0 && latest >= before) {
            return Some(Violation::BacklogGrows { query });
        }
        if rows.has_job {
            return None;
        }
        let planned: Vec<_> = self.schedules.iter().filter(|runs| runs.will_select(rows)).collect();
        let violation = if planned.is_empty() {
            let longest = if rows.is_found_by_balance { LONGEST_WAIT_AFTER_A_BALANCE } else { LONGEST_WAIT_FOR_A_JOB };
            let due = rows.expected_job.unwrap_or(rows.since + longest);
            (self.now > due).then_some(Violation::RowsWithoutJob { query })?
        } else {
            planned.iter().any(|runs| runs.last > Some(rows.since)).then_some(Violation::RowsPassedOver { query })?
        };
        Some(if self.is_enabled { violation } else { Violation::DueWhileDisabled })
    }

    fn of_balance(&self) -> Option<Violation> {
        match self.balance.as_ref()? {
            Balance::Incomplete(why) => Some(Violation::BalanceIncomplete { why: why.clone() }),
            Balance::AwaitedSince(since) if self.now - *since > LONGEST_TIME_WITHOUT_BALANCE => {
                Some(if self.is_enabled { Violation::BalanceOverdue } else { Violation::DueWhileDisabled })
            }
            Balance::AwaitedSince(_) | Balance::Blocked => None,
        }
    }
}

impl PlannedRuns {
    fn will_select(&self, rows: &OwedRows) -> bool {
        self.next.is_some()
            && self.scope.iter().all(|(name, value)| rows.scope.get(name).is_none_or(|own| own == value))
    }
}
