//! Why a queued job waits, for how long, and who can end the wait.
//!
//! The worker, the explanation, the lists and the doctor all read [`WaitReason`]. No match on it has a default, so the compiler
//! names every reader that a new reason needs.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::name_wait::{JobAhead, NEXT_IN_LINE, UNTIL_WOKEN};
use super::rules::Rate;
use crate::job::status::Status;
use crate::rows::RowsWait;

/// How often a job asks again whether a person has repaired its destination.
const RECHECK_FOR_FIX: Duration = Duration::from_mins(5);
/// How often a job asks again whether the job or host that it waits for is out of its way.
const SOON: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WaitReason {
    /// The installation is in recovery mode, because the database was restored or failed over.
    Held,
    StartTime {
        left: Duration,
    },
    DestinationUnknown,
    Disabled,
    NotServed,
    NeedsAttention {
        why: String,
    },
    Rows(RowsWait),
    SmallExport {
        why: String,
    },
    Approval {
        sentence: String,
    },
    /// The job needs a working day after the last year of its destination's calendar.
    CalendarEnded {
        last_year: i32,
    },
    /// An earlier file of its set is not delivered. `why` says what that file waits for.
    InSet {
        file: String,
        why: Option<String>,
        ended_by: EndedBy,
    },
    /// A run waits for its pieces, or until another run has built its own.
    Pieces {
        sentence: String,
        ended_by: EndedBy,
    },
    /// `is_served` says that a running host still has the job's own query.
    QueryChanged {
        is_served: bool,
    },
    /// The ledger tracks its rows, and no running host has the active version of the bundle.
    OtherBundle,
    /// No running host provides the encryption, signing or approval that is asked for.
    Unprotected {
        missing: Vec<String>,
    },
    InOrder {
        ahead: JobAhead,
        ended_by: EndedBy,
    },
    SerialHeld,
    Unreachable {
        left: Duration,
    },
    /// The server has sent `Retry-After`.
    AskedToWait {
        left: Duration,
    },
    Probing,
    /// Without `check_in`, it is time to ask the partner's server again.
    NameTaken {
        sentence: String,
        check_in: Option<Duration>,
    },
    WindowClosed {
        left: Duration,
    },
    Rate {
        rate: Rate,
        left: Duration,
        is_of_endpoint: bool,
    },
    /// `is_reduced` says that the limit comes from the server's replies, and not from the destination's rules.
    Sessions {
        most: u32,
        is_reduced: bool,
    },
    BrokerAway,
}

/// Who can end a wait.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EndedBy {
    #[default]
    Waybill,
    Person,
    Partner,
}

impl EndedBy {
    /// Who ends the wait behind a job in this state.
    pub(super) fn behind(status: Status, awaits_automatic_retry: bool) -> Self {
        match status {
            Status::Queued | Status::Running | Status::Delivering | Status::Completed => Self::Waybill,
            Status::Failed if awaits_automatic_retry => Self::Waybill,
            Status::OutcomeUnknown => Self::Partner,
            Status::Failed | Status::Canceled | Status::Rejected | Status::Stopped => Self::Person,
        }
    }
}

impl WaitReason {
    pub const fn code(&self) -> &'static str {
        self.terms().0
    }

    pub const fn ended_by(&self) -> EndedBy {
        self.terms().1
    }

    /// How long the wait lasts at least, if a clock decides that.
    pub const fn left(&self) -> Option<Duration> {
        match self.terms().2 {
            NextTry::AtItsEnd(left) => Some(left),
            NextTry::After(_) | NextTry::Now => None,
        }
    }

    /// The delay after which a worker evaluates the job again, unless it is woken earlier. With `None`, the worker
    /// finds out now whether the wait is over.
    pub(super) const fn delay(&self) -> Option<Duration> {
        match self.terms().2 {
            NextTry::AtItsEnd(delay) | NextTry::After(delay) => Some(delay),
            NextTry::Now => None,
        }
    }

    /// True if the wait needs a person's attention. It does not if somebody disabled the destination on purpose, or if
    /// a host with another bundle or without its broker may still take the job.
    pub fn needs_a_person(&self) -> bool {
        self.ended_by() == EndedBy::Person
            && !matches!(self, Self::Disabled | Self::OtherBundle | Self::Unprotected { .. } | Self::BrokerAway)
    }

    /// True if it follows from something that needs attention, such as an earlier file with an unknown outcome.
    pub fn follows_from_a_problem(&self) -> bool {
        let is_behind_a_file =
            matches!(self, Self::InSet { .. } | Self::Pieces { .. } | Self::InOrder { .. } | Self::NameTaken { .. });
        self.needs_a_person() || (is_behind_a_file && self.ended_by() != EndedBy::Waybill)
    }

    const fn terms(&self) -> (&'static str, EndedBy, NextTry) {
        use EndedBy::{Partner, Person, Waybill};
        use NextTry::{After, AtItsEnd, Now};
        match self {
            Self::Held => ("held", Person, After(UNTIL_WOKEN)),
            Self::StartTime { left } => ("not_before", Waybill, AtItsEnd(*left)),
            Self::DestinationUnknown => ("destination_unknown", Person, After(RECHECK_FOR_FIX)),
            Self::Disabled => ("destination_disabled", Person, After(RECHECK_FOR_FIX)),
            Self::NotServed => ("destination_not_served", Person, After(RECHECK_FOR_FIX)),
            Self::NeedsAttention { .. } => ("needs_attention", Person, After(RECHECK_FOR_FIX)),
            Self::Rows(_) => ("rows_held", Person, After(NEXT_IN_LINE)),
            Self::SmallExport { .. } => ("small_export", Person, After(UNTIL_WOKEN)),
            Self::Approval { .. } => ("approval", Person, After(UNTIL_WOKEN)),
            Self::CalendarEnded { .. } => ("calendar_ended", Person, After(UNTIL_WOKEN)),
            Self::InSet { ended_by, .. } => ("in_set", *ended_by, After(UNTIL_WOKEN)),
            Self::Pieces { ended_by, .. } => ("pieces", *ended_by, After(NEXT_IN_LINE)),
            Self::QueryChanged { is_served } => {
                ("query_changed", if *is_served { Waybill } else { Person }, After(SOON))
            }
            Self::OtherBundle | Self::Unprotected { .. } => ("other_bundle", Person, After(SOON)),
            Self::InOrder { ahead, ended_by } => ("in_order", *ended_by, After(ahead.delay())),
            Self::SerialHeld => ("serial_held", Person, After(NEXT_IN_LINE)),
            Self::Unreachable { left } => ("paused", Partner, if left.is_zero() { Now } else { AtItsEnd(*left) }),
            Self::AskedToWait { left } => ("asked_to_wait", Partner, AtItsEnd(*left)),
            Self::Probing => ("probing", Partner, After(SOON)),
            Self::NameTaken { check_in: Some(delay), .. } => ("name_taken", Partner, After(*delay)),
            Self::NameTaken { check_in: None, .. } => ("name_taken", Partner, Now),
            Self::WindowClosed { left } => ("window_closed", Waybill, AtItsEnd(*left)),
            Self::Rate { left, .. } => ("rate_limited", Waybill, AtItsEnd(*left)),
            Self::Sessions { .. } => ("sessions_limited", Waybill, After(SOON)),
            Self::BrokerAway => ("broker_away", Person, After(SOON)),
        }
    }

    /// The cause, and the commands that help. `name` is that of the job's destination.
    pub fn sentence(&self, name: &str) -> String {
        let hint = match self {
            Self::Rows(wait) => &wait.hint(name),
            Self::Unprotected { .. } => "See `waybill doctor` to find out which bundle is outdated or refused.",
            Self::SerialHeld => "See `waybill partner serial --help`.",
            Self::Sessions { is_reduced: true, .. } => &format!(
                "To end that sooner, set `sessions` and `rate` to what the server allows, and run `waybill partner \
                 resume {name}`."
            ),
            Self::BrokerAway => "See `waybill doctor`.",
            _ => return self.cause(name),
        };
        format!("{} {hint}", self.cause(name))
    }

    pub fn cause(&self, name: &str) -> String {
        match self {
            Self::Held => "The job is paused, because Waybill is in recovery mode after a database restore or \
                failover."
                .to_owned(),
            Self::StartTime { .. } => "The job is scheduled for later.".to_owned(),
            Self::DestinationUnknown => "No host has loaded a bundle with this destination yet.".to_owned(),
            Self::Disabled => format!("The destination {name} is disabled by its operator."),
            Self::NotServed => format!("This host does not serve the destination {name}."),
            Self::NeedsAttention { why } => format!("The destination {name} needs attention: {why}"),
            Self::Rows(wait) => wait.cause().to_owned(),
            Self::SmallExport { why } => format!("{why} The job is waiting for someone to approve or cancel it."),
            Self::Approval { sentence } | Self::Pieces { sentence, .. } | Self::NameTaken { sentence, .. } => {
                sentence.clone()
            }
            Self::CalendarEnded { last_year } => crate::calendar::end_of_calendar(*last_year),
            Self::InSet { file, why: None, .. } => format!("The job is waiting until {file} is delivered."),
            Self::InSet { file, why: Some(why), .. } => format!("The job is waiting until {file} is delivered. {why}"),
            Self::QueryChanged { is_served } => {
                let wait = if *is_served {
                    "The job is waiting for a host that still has the earlier query"
                } else {
                    "No running host has the earlier query. Restore the earlier bundle, or approve the job to use the \
                     current query"
                };
                format!("The query has changed since this job was scheduled. {wait}.")
            }
            Self::OtherBundle => format!(
                "The job is waiting for a host with the current bundle of {name}. The running hosts have a version \
                 that would record rows differently."
            ),
            Self::Unprotected { missing } => {
                format!("The files of {name} need {}, which no running host provides.", missing.join(" and "))
            }
            Self::InOrder { ahead: JobAhead { job, delivery_key, status }, .. } => {
                format!("The job is waiting for the previous job, {job} (key {delivery_key}), which is {status}.")
            }
            Self::SerialHeld => "The database was restored, so someone must confirm the last serial number that was \
                used."
                .to_owned(),
            Self::Unreachable { .. } => format!(
                "The server of the destination {name}, or the database of one of its queries, could not be reached \
                 recently."
            ),
            Self::AskedToWait { .. } => format!(
                "The server of {name} has asked Waybill to wait. Set a `rate` on the destination to stay below that \
                 server's limit."
            ),
            Self::Probing => format!("Another job is testing whether the destination {name} works again."),
            Self::WindowClosed { .. } => format!("The delivery window of the destination {name} is closed."),
            Self::Rate { rate: Rate { jobs, seconds }, is_of_endpoint: false, .. } => {
                format!("The destination {name} accepts at most {jobs} jobs in {seconds} seconds.")
            }
            Self::Rate { rate: Rate { jobs, seconds }, is_of_endpoint: true, .. } => {
                format!("The server of {name} accepts at most {jobs} jobs in {seconds} seconds (`endpoint_rate`).")
            }
            Self::Sessions { most, is_reduced: false } => format!(
                "All sessions with the server of {name} are in use. The limit is {most} (`sessions` or \
                 `endpoint_sessions`)."
            ),
            Self::Sessions { is_reduced: true, .. } => format!(
                "The server of {name} has refused a further session or asked Waybill to wait, so it gets one job at a \
                 time for now."
            ),
            Self::BrokerAway => "The job is waiting for the broker, which no host can reach.".to_owned(),
        }
    }
}

enum NextTry {
    AtItsEnd(Duration),
    After(Duration),
    Now,
}
