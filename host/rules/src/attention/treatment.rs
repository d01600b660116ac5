//! Says for each kind where it is found, whether it blocks jobs, whether it can be snoozed, and how it is announced.

use super::AttentionKind;

#[derive(Debug, Clone, Copy)]
pub struct Treatment {
    pub source: Source,
    pub impact: Impact,
    pub snooze: Snooze,
    pub announcement: Announcement,
}

/// Where the items of a kind are found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The state of a delivery.
    Problem,
    /// The view `open_concerns`, or a violation of a destination.
    Concern,
    /// Only the doctor. The status shows what the watcher has last recorded.
    Check,
}

/// What an item does to other work. `active_snoozes` in `sql/attention/snoozes.sql` ends a snooze early by it, once the item
/// affects work at its destination that the person has not seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Impact {
    /// No job starts in the whole installation.
    BlocksAllJobs,
    /// The jobs of its destination wait.
    BlocksJobs,
    /// Only the jobs that come after it in a delivery order, a set or a run wait.
    BlocksDependents,
    /// Jobs still start, but it affects the rows or the answers of each.
    AffectsNewJobs,
    /// Owed rows pile up.
    LeavesRowsOwed,
    /// Other work goes on as usual.
    Isolated,
}

/// For how long a person may snooze an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Snooze {
    /// The partner is owed a file or rows, which must be sent or given up.
    Refused,
    UpToAYear,
    /// It reports what Waybill cannot know or do, so a person may accept it for good.
    Permanent,
}

/// How an item reaches mail and chat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Announcement {
    /// The watcher announces the delivery's problem, together with others of the same cause.
    AsProblem,
    /// It is about a job, and that job's problem stands for it. Without such a problem, it is announced as a finding.
    WithProblem,
    /// The watcher records it as a finding, and announces the new findings of one kind together.
    AsFinding,
    /// Like a finding, but the message goes to approvers, and none follows when it ends.
    AsApprovalRequest,
    /// Each host writes to its channels itself, because the database cannot store a message.
    Directly,
    /// It is a note: worth knowing, and perhaps intended. It does not turn the status red.
    Never,
}

impl AttentionKind {
    pub const fn treatment(&self) -> Treatment {
        use Announcement::{AsApprovalRequest, AsFinding, AsProblem, Directly, Never, WithProblem};
        use Impact::{AffectsNewJobs, BlocksAllJobs, BlocksDependents, BlocksJobs, Isolated, LeavesRowsOwed};
        use Snooze::{Permanent, Refused, UpToAYear};
        use Source::{Check, Concern, Problem};
        let (source, impact, snooze, announcement) = match self {
            Self::Undelivered => (Problem, BlocksDependents, Refused, AsProblem),
            Self::Contradiction | Self::RowsRefused | Self::MissingFile | Self::DeadlineMissed | Self::RowsOwed => {
                (Problem, Isolated, Refused, AsProblem)
            }
            Self::UnknownOutcomes => (Concern, BlocksDependents, UpToAYear, WithProblem),
            Self::OrderBlocked | Self::UnknownFile => (Concern, BlocksJobs, UpToAYear, WithProblem),
            Self::NeedsAttention
            | Self::DisabledOwes
            | Self::RetiredOwes
            | Self::SerialHeld
            | Self::RowsHeld
            | Self::RowsQuestion
            | Self::NameTaken => (Concern, BlocksJobs, UpToAYear, AsFinding),
            Self::QueryFails | Self::SourceBehind | Self::RowsLimited | Self::AnswersNotFetched => {
                (Concern, AffectsNewJobs, UpToAYear, AsFinding)
            }
            Self::RowsWithoutJob | Self::RowsBacklog => (Concern, LeavesRowsOwed, UpToAYear, AsFinding),
            Self::RowsMissed => (Concern, Isolated, Refused, AsFinding),
            Self::Approval | Self::SmallExport => (Concern, Isolated, UpToAYear, AsApprovalRequest),
            Self::UnclearAnswer
            | Self::OtherFilesTaken
            | Self::AnswerOverdue
            | Self::JobsLost
            | Self::PeriodMayLackRows
            | Self::BalanceFailed => (Concern, Isolated, Permanent, AsFinding),
            Self::AnswerNeedsPerson | Self::AutomaticRetryPaused | Self::ScheduleStuck => {
                (Concern, Isolated, UpToAYear, AsFinding)
            }
            Self::Restore => (Check, BlocksAllJobs, UpToAYear, AsFinding),
            Self::Unserved | Self::OldestQueued | Self::SweptOften | Self::QueryChanged | Self::CalendarEnded => {
                (Check, BlocksJobs, UpToAYear, AsFinding)
            }
            Self::DatabaseDisk => (Check, Isolated, UpToAYear, Directly),
            Self::DatabaseSettings
            | Self::JournalGap
            | Self::SerialRunsOut
            | Self::OpenPeriods
            | Self::ScheduleOverdue
            | Self::SchedulesOverlap
            | Self::HostsDisagree
            | Self::DeadLetters
            | Self::Undrained
            | Self::UnsentEvents
            | Self::RefusedRecipients
            | Self::ExpiredClaims
            | Self::FrequentReclaims
            | Self::DuplicateWorkers
            | Self::Hosts
            | Self::Broker
            | Self::Clock
            | Self::Disk
            | Self::Bundles
            | Self::Logins
            | Self::Reload
            | Self::Expiry
            | Self::Keys
            | Self::Unrecognized(_) => (Check, Isolated, UpToAYear, AsFinding),
            Self::DeletionsUnsent | Self::SeveralFinishedValues => (Check, Isolated, Permanent, Never),
            Self::RowsToFollow
            | Self::SourceInDoubt
            | Self::QueryUnchecked
            | Self::RemovedSchedules
            | Self::ScheduleWarnings
            | Self::CalendarEnds
            | Self::HostsKeepSecretsApart
            | Self::Retries
            | Self::ClaimLeases
            | Self::NeedsRestart
            | Self::SignsFinishedFiles
            | Self::ExpiryUnknown => (Check, Isolated, UpToAYear, Never),
        };
        Treatment { source, impact, snooze, announcement }
    }

    pub const fn blocks_jobs(&self) -> bool {
        matches!(self.treatment().impact, Impact::BlocksAllJobs | Impact::BlocksJobs | Impact::BlocksDependents)
    }

    pub const fn can_be_snoozed(&self) -> bool {
        !matches!(self.treatment().snooze, Snooze::Refused)
    }

    /// True if it can be snoozed without an end.
    pub const fn can_be_accepted(&self) -> bool {
        matches!(self.treatment().snooze, Snooze::Permanent)
    }

    /// True if it turns the status red and fails the doctor. That is so exactly if it is announced.
    pub const fn is_serious(&self) -> bool {
        !matches!(self.treatment().announcement, Announcement::Never)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::delivery::FileState;

    #[test]
    fn a_delivery_has_a_kind_exactly_if_it_needs_a_person_and_its_problem_announces_that_kind() {
        for state in FileState::ALL {
            let announcement = AttentionKind::of_delivery(state).map(|kind| kind.treatment().announcement);
            assert_eq!(announcement.is_some(), state.needs_person(), "{state:?}");
            assert!(
                matches!(announcement, None | Some(Announcement::AsProblem | Announcement::WithProblem)),
                "{state:?}"
            );
        }
    }

    #[test]
    fn only_the_state_of_a_delivery_is_left_to_the_announcement_of_problems() {
        let of_deliveries: Vec<_> = FileState::ALL.into_iter().filter_map(AttentionKind::of_delivery).collect();
        for kind in AttentionKind::ALL {
            let Treatment { source, announcement, .. } = kind.treatment();
            assert_eq!(announcement == Announcement::AsProblem, source == Source::Problem, "{kind}");
            assert!(source != Source::Problem || of_deliveries.contains(kind), "{kind}");
            // The status lists every problem and concern, so none of them can be a mere note.
            assert!(source == Source::Check || kind.is_serious(), "{kind}");
        }
    }
}
