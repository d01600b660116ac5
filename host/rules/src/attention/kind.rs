//! The list of kinds, with the codes under which they are stored and shown.

use serde::{Deserialize, Serialize};

use crate::status::delivery::FileState;

macro_rules! kinds {
    ($($variant:ident = $code:literal,)+) => {
        /// A kind of thing that needs attention. Each is also one of the doctor's checks, which its code names.
        ///
        /// Among concerns, the most urgent kind sorts first.
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum AttentionKind {
            $($variant,)+
            /// A code that this version does not know, such as one of a newer host. It is reported like any other.
            Unrecognized(String),
        }

        impl AttentionKind {
            /// Every kind that this version knows.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            pub fn code(&self) -> &str {
                match self {
                    $(Self::$variant => $code,)+
                    Self::Unrecognized(code) => code,
                }
            }
        }

        impl From<String> for AttentionKind {
            fn from(code: String) -> Self {
                match code.as_str() {
                    $($code => Self::$variant,)+
                    _ => Self::Unrecognized(code),
                }
            }
        }
    };
}

kinds! {
    // The problems of deliveries.
    Undelivered = "undelivered",
    Contradiction = "contradiction",
    RowsRefused = "rows_refused",
    MissingFile = "missing_file",
    DeadlineMissed = "deadline_missed",
    RowsOwed = "rows_owed",
    // Concerns, including the violations of destinations.
    UnknownOutcomes = "unknown_outcomes",
    UnclearAnswer = "unclear_answer",
    AnswerNeedsPerson = "answer_needs_person",
    AnswersNotFetched = "answers_not_fetched",
    OtherFilesTaken = "other_files_taken",
    AnswerOverdue = "answer_overdue",
    NeedsAttention = "needs_attention",
    DisabledOwes = "disabled_owes",
    JobsLost = "jobs_lost",
    QueryFails = "query_fails",
    OrderBlocked = "order_blocked",
    Approval = "approval",
    SmallExport = "small_export",
    SerialHeld = "serial_held",
    RowsHeld = "rows_held",
    RowsQuestion = "rows_question",
    RowsMissed = "rows_missed",
    RowsWithoutJob = "rows_without_job",
    RowsBacklog = "rows_backlog",
    RowsLimited = "rows_limited",
    SourceBehind = "source_behind",
    PeriodMayLackRows = "period_may_lack_rows",
    BalanceFailed = "balance_failed",
    AutomaticRetryPaused = "standing_order_held",
    UnknownFile = "unknown_file",
    NameTaken = "name_taken",
    RetiredOwes = "retired_owes",
    ScheduleStuck = "schedule_stuck",
    // The doctor's findings.
    Restore = "restore",
    DatabaseSettings = "database_settings",
    DatabaseDisk = "database_disk",
    JournalGap = "journal_gap",
    Unserved = "unserved",
    OldestQueued = "oldest_queued",
    SweptOften = "swept_often",
    SerialRunsOut = "serial_runs_out",
    OpenPeriods = "open_periods",
    ScheduleOverdue = "schedule_overdue",
    SchedulesOverlap = "schedules_overlap",
    CalendarEnded = "calendar_ended",
    QueryChanged = "query_changed",
    HostsDisagree = "hosts_disagree",
    DeadLetters = "dead_letters",
    Undrained = "undrained",
    UnsentEvents = "unsent_events",
    RefusedRecipients = "refused_recipients",
    ExpiredClaims = "expired_claims",
    FrequentReclaims = "frequent_reclaims",
    DuplicateWorkers = "duplicate_workers",
    Hosts = "hosts",
    Broker = "broker",
    Clock = "clock",
    Disk = "disk",
    Bundles = "bundles",
    Logins = "logins",
    Reload = "reload",
    Expiry = "expiry",
    Keys = "keys",
    // The doctor's notes.
    RowsToFollow = "rows_to_follow",
    SourceInDoubt = "source_in_doubt",
    QueryUnchecked = "query_unchecked",
    DeletionsUnsent = "deletions_unsent",
    SeveralFinishedValues = "several_finished_values",
    RemovedSchedules = "removed_schedules",
    ScheduleWarnings = "schedule_warnings",
    CalendarEnds = "calendar_ends",
    HostsKeepSecretsApart = "hosts_keep_secrets_apart",
    Retries = "retries",
    ClaimLeases = "claim_leases",
    NeedsRestart = "needs_restart",
    SignsFinishedFiles = "signs_finished_files",
    ExpiryUnknown = "expiry_unknown",
}

impl AttentionKind {
    /// The kind of a delivery in this state, or `None` if the state needs no attention.
    pub const fn of_delivery(state: FileState) -> Option<Self> {
        match state {
            FileState::Contradicted => Some(Self::Contradiction),
            FileState::RowsRefused => Some(Self::RowsRefused),
            FileState::RowsOwed => Some(Self::RowsOwed),
            FileState::Unknown => Some(Self::UnknownOutcomes),
            FileState::Failed | FileState::Rejected | FileState::Replacing => Some(Self::Undelivered),
            FileState::Missing => Some(Self::MissingFile),
            FileState::Overdue => Some(Self::DeadlineMissed),
            FileState::Sending
            | FileState::Waiting
            | FileState::Planned
            | FileState::RowsToFollow
            | FileState::RowsSettled
            | FileState::Delivered
            | FileState::NothingToSend
            | FileState::Dismissed
            | FileState::Canceled => None,
        }
    }
}

impl From<AttentionKind> for String {
    fn from(kind: AttentionKind) -> Self {
        kind.code().to_owned()
    }
}

impl std::fmt::Display for AttentionKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.code())
    }
}
