//! Why a queued job waits, as far as it is recorded.
//!
//! The job's own start time comes first, as it does in policy, and then whatever blocks its destination. Why a destination
//! is unreachable is not recorded, so a general text is followed by the error of this job's last attempt.

use time::OffsetDateTime;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::job::status::EventKind;
use waybill_rules::policy::{Conditions, WaitReason};
use waybill_rules::shown::literal;
use waybill_store::{AttemptEvent, DestinationState};

use super::error_text;
use crate::actions::command_line::resume;
use crate::jobs::waiting::JobWaits;
use crate::text::words::{
    at, bounded, is_generated_key, quoted, shortened, stopped, why_unreachable, without_commands,
};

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
    /// A sentence that says which rule of the destination makes the job wait.
    pub ruled: Option<&'a str>,
    pub returned: Option<Returned>,
}

/// How the job's last attempt ended, if the job went back to the queue with nothing sent.
#[derive(Debug, Clone)]
pub(super) struct Returned {
    at: OffsetDateTime,
    why: String,
}

/// Says which rule makes a job wait. [`QueueReason`] says more of its start time and of its destination's state.
pub(super) fn ruled(waits: &JobWaits, destination: &str) -> Option<String> {
    waits.iter().find_map(|(reason, wait)| match reason {
        WaitReason::Held
        | WaitReason::StartTime { .. }
        | WaitReason::DestinationUnknown
        | WaitReason::Disabled
        | WaitReason::NeedsAttention { .. }
        | WaitReason::Unreachable { .. }
        | WaitReason::Probing => None,
        WaitReason::NotServed => Some(wait.sentence.clone()),
        // A limit that applies now says nothing about a job that first waits for something else.
        WaitReason::AskedToWait { .. }
        | WaitReason::WindowClosed { .. }
        | WaitReason::Rate { .. }
        | WaitReason::Sessions { .. } => {
            let end = waits.iter().filter_map(|(_, wait)| Some(wait.until?.0)).max();
            let again = end.map_or_default(|end| format!(" It is tried again soon after {}.", at(end)));
            (waits.first()?.0 == *reason).then(|| format!("{}{again}", wait.sentence))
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
        | WaitReason::InOrder { .. }
        | WaitReason::SerialHeld
        | WaitReason::NameTaken { .. }
        | WaitReason::BrokerAway => Some(reason.sentence(destination)),
    })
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
            (None, Some(blocked)) => self.ruled.map_or(blocked.clone(), |ruled| format!("{ruled} {blocked}")),
            (None, None) => match self.ruled {
                Some(ruled) => ruled.to_owned(),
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
        let ahead = conditions.job_ahead();
        let ruled = self.ruled.map(|ruled| match ahead.filter(|ahead| ruled.contains(&ahead.job.to_string())) {
            Some(ahead) if !is_generated_key(&ahead.delivery_key) => {
                format!("It waits for the delivery before it, {}.", quoted(&ahead.delivery_key, WORDS))
            }
            Some(_) => "It waits for the delivery before it.".to_owned(),
            None => without_commands(ruled),
        });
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
                "Its destination {name} has needed attention since {}: {} After you fix that: {}",
                at(attention.since),
                stopped(&bounded(&attention.why, WORDS)),
                resume(DestinationId(job.destination), TenantId(job.tenant))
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
