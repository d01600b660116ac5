//! Why a queued job waits, as far as it is recorded.
//!
//! The job's own start time comes first, as it does in policy, and then whatever blocks its destination. Why a destination
//! is unreachable is not recorded, so a general text is followed by the error of this job's last attempt.

use time::OffsetDateTime;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::EventKind;
use waybill_rules::policy::{Conditions, WaitReason};
use waybill_rules::shown::literal;
use waybill_store::{AttemptEvent, DestinationState};

use super::error_text;
use crate::actions::action::Action;
use crate::actions::command_line::command_with;
use crate::actions::names::Names;
use crate::jobs::waiting::{JobWaits, waits_behind};
use crate::text::words::{at, bounded, quoted, shortened, stopped, why_unreachable};

/// The most characters that are quoted from a person or a server.
const WORDS: usize = 400;

/// What a queued job can be waiting for.
#[derive(Debug, Clone, Default)]
pub(super) struct QueueReason<'a> {
    pub destination: Option<&'a DestinationState>,
    /// Who disabled the destination and why, if it is disabled.
    pub disabled_by: Option<&'a str>,
    pub is_retired: bool,
    /// The job's `not_before`, while it lies in the future.
    pub scheduled: Option<OffsetDateTime>,
    pub rule: Option<&'a Rule>,
    pub names: Names,
    pub returned: Option<Returned>,
}

/// How the job's last attempt ended, if the job went back to the queue with nothing sent.
#[derive(Debug, Clone)]
pub(super) struct Returned {
    at: OffsetDateTime,
    why: String,
}

/// The rule of the destination that makes a job wait.
#[derive(Debug, Clone)]
pub(super) struct Rule {
    in_full: String,
    /// It has no commands and ids.
    in_short: String,
}

impl Rule {
    /// [`QueueReason`] says more of the job's start time and of its destination's state.
    pub fn of(waits: &JobWaits, conditions: &Conditions, destination: &str) -> Option<Self> {
        waits.iter().find_map(|(reason, wait)| {
            let in_short = match reason {
                WaitReason::Held
                | WaitReason::StartTime { .. }
                | WaitReason::DestinationUnknown
                | WaitReason::Disabled
                | WaitReason::NeedsAttention { .. }
                | WaitReason::Unreachable { .. }
                | WaitReason::Probing => return None,
                WaitReason::NotServed => {
                    return Some(Self { in_full: wait.sentence.clone(), in_short: wait.sentence.clone() });
                }
                // A limit that applies now says nothing about a job that first waits for something else.
                WaitReason::AskedToWait { .. }
                | WaitReason::WindowClosed { .. }
                | WaitReason::Rate { .. }
                | WaitReason::Sessions { .. } => {
                    let end = waits.iter().filter_map(|(_, wait)| Some(wait.until?.0)).max();
                    let again = end.map_or_default(|end| format!(" It is tried again soon after {}.", at(end)));
                    let (in_full, in_short) = (wait.sentence.clone() + &again, reason.cause(destination) + &again);
                    return (waits.first()?.0 == *reason).then_some(Self { in_full, in_short });
                }
                WaitReason::InOrder { ahead, .. } => format!("{}.", waits_behind(ahead)),
                // The warning for the approver has a place of its own.
                WaitReason::Approval { .. } if conditions.resends.is_none() => {
                    conditions.file_to_approve()?.awaited_approver()
                }
                WaitReason::Rows(_)
                | WaitReason::SmallExport { .. }
                | WaitReason::Approval { .. }
                | WaitReason::CalendarEnded { .. }
                | WaitReason::InSet { .. }
                | WaitReason::Pieces { .. }
                | WaitReason::QueryChanged { .. }
                | WaitReason::OtherBundle
                | WaitReason::Unprotected { .. }
                | WaitReason::SerialHeld
                | WaitReason::NameTaken { .. }
                | WaitReason::BrokerAway => reason.cause(destination),
            };
            Some(Self { in_full: reason.sentence(destination), in_short })
        })
    }
}

impl Returned {
    pub fn of(events: &[AttemptEvent]) -> Option<Self> {
        let last = events.iter().rev().find(|event| event.kind == EventKind::ReleasedByWorker)?;
        let why = last.detail.as_ref()?.get("why")?.as_str()?;
        Some(Self { at: last.recorded_at, why: bounded(why, WORDS) })
    }
}

impl QueueReason<'_> {
    pub fn sentence(&self, job: &Job) -> String {
        match (self.scheduled, self.blocked(job)) {
            (Some(time), Some(blocked)) => format!("It does not start before {}. {blocked}", at(time)),
            (Some(time), None) => format!("It does not start before {}. Then it waits for {}.", at(time), self.host()),
            (None, Some(blocked)) => self.rule.map_or(blocked.clone(), |rule| format!("{} {blocked}", rule.in_full)),
            (None, None) => match self.rule {
                Some(rule) => rule.in_full.clone(),
                None => match &self.returned {
                    Some(own) => format!(
                        "It is waiting for {}. Its last attempt returned it to the queue: {}",
                        self.host(),
                        stopped(&own.why)
                    ),
                    None => format!("It is waiting for {}.", self.host()),
                },
            },
        }
    }

    /// The same reasons as [`Self::sentence`], without commands and ids.
    pub fn in_short(&self, conditions: &Conditions) -> Vec<String> {
        let ruled = self.rule.map(|rule| rule.in_short.clone());
        let blocked = self.destination.and_then(|state| match (state.enabled, &state.attention, &state.pause) {
            (false, ..) => Some(match self.disabled_by {
                Some(by) => {
                    format!("{} was {} {}", state.name, self.halted_as(), stopped(&literal(&shortened(by, 25))))
                }
                None => format!("{} is {}.", state.name, self.halted_as()),
            }),
            (true, Some(attention), _) => {
                Some(format!("{} needs attention: {}", state.name, stopped(&shortened(&attention.why, 45))))
            }
            // A server that has asked us to wait was reached.
            (true, None, Some(_)) if conditions.is_asked_to_wait && ruled.is_some() => None,
            (true, None, Some(pause)) => Some(format!("{} is unreachable: {}.", state.name, why_unreachable(pause))),
            (true, None, None) => None,
        });
        let is_explained = ruled.is_some() || self.destination.is_some_and(|state| state.attention.is_some());
        let returned = self.returned.as_ref().filter(|_| !is_explained);
        let reasons: Vec<String> = [
            self.scheduled.map(|time| format!("It does not start before {}.", at(time))),
            ruled,
            blocked,
            returned.map(|own| format!("Its last attempt ended at {}. {}", at(own.at), error_text::in_short(&own.why))),
        ]
        .into_iter()
        .flatten()
        .collect();
        if reasons.is_empty() { vec!["No host has picked up the job yet.".to_owned()] } else { reasons }
    }

    /// Says what blocks the job's destination.
    fn blocked(&self, job: &Job) -> Option<String> {
        let state = self.destination?;
        let name = &state.name;
        if !state.enabled {
            return Some(match self.disabled_by {
                Some(by) => format!("Its destination {name} was {} {}", self.halted_as(), stopped(&quoted(by, WORDS))),
                None => format!("Its destination {name} is {}.", self.halted_as()),
            });
        }
        if let Some(attention) = &state.attention {
            return Some(format!(
                "Its destination {name} has needed attention since {}: {} After you fix that, run `{}`.",
                at(attention.since),
                stopped(&bounded(&attention.why, WORDS)),
                command_with(
                    &Action::ResumeDestination { tenant: job.tenant, destination: job.destination },
                    &self.names
                )
            ));
        }
        let pause = state.pause.as_ref()?;
        let own = self.returned.as_ref().map_or_else(String::new, |own| {
            format!(" This job's last attempt returned it to the queue at {}: {}", at(own.at), stopped(&own.why))
        });
        Some(format!("Its destination {name} is unreachable: {}.{own}", why_unreachable(pause)))
    }

    const fn halted_as(&self) -> &'static str {
        if self.is_retired { "retired" } else { "disabled" }
    }

    /// Says which host can claim the job.
    fn host(&self) -> String {
        match self.destination {
            None => "a free host that serves its destination".to_owned(),
            Some(state) => {
                format!(
                    "a free host that serves {} (if that takes long, `waybill partner list` on a host shows what it serves)",
                    state.partner
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use uuid::Uuid;
    use waybill_rules::job::status::Status;
    use waybill_store::DestinationPause;

    use super::*;
    use crate::explain::status_text::tests::job;

    fn state(enabled: bool, paused: bool) -> DestinationState {
        let pause =
            DestinationPause { failures: 2, since: Duration::ZERO, left: Duration::from_secs(30), probing: None };
        DestinationState {
            id: Uuid::from_u128(4),
            tenant: Uuid::from_u128(2),
            name: "acme".to_owned(),
            partner: "northwind".to_owned(),
            revision: 1,
            digests: serde_json::json!({}),
            enabled,
            attention: None,
            pause: paused.then_some(pause),
        }
    }

    #[test]
    fn cre_04_its_own_time_is_said_first_and_then_what_else_it_waits_for() {
        let job = job(Status::Queued, None, false, false);
        let said = |scheduled: bool, state: Option<&DestinationState>| {
            let scheduled = scheduled.then_some(OffsetDateTime::UNIX_EPOCH);
            QueueReason { destination: state, scheduled, ..QueueReason::default() }.sentence(&job)
        };
        let first = "It does not start before 1970-01-01 00:00:00Z. ";
        let ready = "a free host that serves northwind (";
        for (says, after) in [
            (said(true, Some(&state(true, false))), format!("{first}Then it waits for {ready}")),
            (said(true, Some(&state(false, false))), format!("{first}Its destination acme is disabled.")),
            (said(true, Some(&state(true, true))), format!("{first}Its destination acme is unreachable: ")),
            (said(false, Some(&state(true, false))), format!("It is waiting for {ready}")),
            (said(false, Some(&state(false, true))), "Its destination acme is disabled.".to_owned()),
            (said(false, None), "It is waiting for a free host that serves its destination.".to_owned()),
        ] {
            assert!(says.starts_with(&after), "{after:?} does not begin: {says}");
        }
    }
}
