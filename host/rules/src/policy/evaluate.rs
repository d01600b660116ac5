//! The part of policy that depends on a job's terms and its destination: allow the job, defer it, or reject it.
//!
//! The caller reads all facts together.

use std::time::Duration;

use uuid::Uuid;

use super::delay::with_jitter;
use super::rules::{DestinationRules, Weekday};
use super::wait::WaitReason;
use crate::job::delivery_key::KeyPattern;

/// What policy says of a queued job.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum Decision {
    Allow,
    /// The job can never run with its present terms.
    Reject(Rejection),
    /// The job must wait. Its wake-up goes back to the broker with this delay, and no attempt is used up.
    Later {
        after: Duration,
        code: &'static str,
        sentence: String,
    },
}

/// Why a job was rejected: a stable code, and a sentence that says what is wrong with its terms. People read it after
/// the job has ended, so it does not suggest an edit.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Rejection {
    pub code: &'static str,
    pub sentence: String,
}

/// Everything that the decision rests on.
#[derive(Debug, Clone)]
pub struct PolicyInput<'a> {
    pub tenant: Uuid,
    pub scope: &'a serde_json::Value,
    /// The delivery key; `None` for a replacement, which can have no other key than its original.
    pub new_key: Option<&'a str>,
    /// What is left until the job's `not_before` by the database's clock; zero if it has none or is due.
    pub starts_in: Duration,
    /// What is known of the job's destination; `None` where the database has no row of it.
    pub destination: Option<DestinationFacts<'a>>,
    /// The database's clock, in UTC.
    pub clock: Clock,
    /// A random number from the caller, which spreads out jobs that are deferred for the same reason.
    pub jitter: u8,
}

#[derive(Debug, Clone)]
pub struct DestinationFacts<'a> {
    pub tenant: Uuid,
    /// As operators call it.
    pub name: &'a str,
    /// This host has the bundle that serves it.
    pub served: bool,
    /// False if a person has disabled the destination.
    pub enabled: bool,
    pub state: State<'a>,
    pub rules: &'a DestinationRules,
    /// The delivery keys that its partner accepts. None: any.
    pub keys: Option<&'a KeyPattern>,
    pub load: Load,
}

/// What deliveries found of the destination lately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State<'a> {
    Ready,
    /// Somebody has to fix it, as after a refused key or an unknown host key. It comes with the error's text.
    NeedsAttention {
        why: &'a str,
    },
    /// The destination is unreachable: its partner, or a database of its queries, could not be reached.
    Paused(Pause),
}

/// The backoff of an unreachable destination. Once its delay is over, one job at a time probes the destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pause {
    /// What is left of its delay.
    pub left: Duration,
    /// A job is probing it now.
    pub probing: bool,
}

/// Starts at this destination in the last period of its rate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Load {
    pub started: u32,
    /// How long ago the oldest of these starts was.
    pub oldest: Duration,
}

/// The time of the week by the database's clock, in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clock {
    pub day: Weekday,
    /// Second of the day.
    pub second: u32,
}

/// The most that is added to a wait where the destination has windows.
const WINDOW_JITTER: Duration = Duration::from_secs(2);
/// The least delay, so that a limit at its edge does not make a worker spin.
const LEAST: Duration = Duration::from_secs(1);

/// Decides by the job's terms and its destination. [`decide`](super::decide()) adds the job's other conditions.
///
/// The first reason in this order is the one that is given: the job's start time, then its terms, then what a person
/// has to repair, and last what passes by itself.
pub fn evaluate(facts: &PolicyInput<'_>) -> Decision {
    match rejection_of_terms(facts) {
        Some(rejection) => Decision::Reject(rejection),
        None => first_deferral(facts, &[lasting_waits(facts), outage(facts), limits(facts)].concat()),
    }
}

/// A job is not judged before its start time, because it can still be edited.
pub(super) fn rejection_of_terms(facts: &PolicyInput<'_>) -> Option<Rejection> {
    let destination = facts.destination.as_ref().filter(|_| facts.starts_in.is_zero())?;
    if destination.tenant != facts.tenant {
        return Some(Rejection {
            code: "destination_not_found",
            sentence: "The tenant has no such destination.".to_owned(),
        });
    }
    forbidden_scope(facts.scope, destination).or_else(|| forbidden_key(facts.new_key?, destination))
}

/// The job's start time, and what a person has to change at its destination.
pub(super) fn lasting_waits(facts: &PolicyInput<'_>) -> Vec<WaitReason> {
    let start = (!facts.starts_in.is_zero()).then_some(WaitReason::StartTime { left: facts.starts_in });
    let of_destination = match &facts.destination {
        None => Some(WaitReason::DestinationUnknown),
        Some(DestinationFacts { enabled: false, .. }) => Some(WaitReason::Disabled),
        Some(DestinationFacts { served: false, .. }) => Some(WaitReason::NotServed),
        Some(DestinationFacts { state: State::NeedsAttention { why }, .. }) => {
            Some(WaitReason::NeedsAttention { why: (*why).to_owned() })
        }
        Some(_) => None,
    };
    start.into_iter().chain(of_destination).collect()
}

pub(super) fn outage(facts: &PolicyInput<'_>) -> Vec<WaitReason> {
    match facts.destination.as_ref().map(|destination| destination.state) {
        Some(State::Paused(Pause { left: Duration::ZERO, probing: true })) => vec![WaitReason::Probing],
        Some(State::Paused(Pause { left, .. })) => vec![WaitReason::Unreachable { left }],
        Some(State::Ready | State::NeedsAttention { .. }) | None => Vec::new(),
    }
}

/// The destination's window and rate.
pub(super) fn limits(facts: &PolicyInput<'_>) -> Vec<WaitReason> {
    let Some(DestinationFacts { rules, load, .. }) = &facts.destination else { return Vec::new() };
    let left = rules.opens_in(facts.clock.day, facts.clock.second);
    let rate = rules.rate.filter(|rate| load.started >= rate.jobs).map(|rate| WaitReason::Rate {
        rate,
        left: Duration::from_secs(rate.seconds.into()).saturating_sub(load.oldest),
        is_of_endpoint: false,
    });
    (!left.is_zero()).then_some(WaitReason::WindowClosed { left }).into_iter().chain(rate).collect()
}

/// Defers the job for the first of these waits that has a delay.
pub(super) fn first_deferral(facts: &PolicyInput<'_>, waits: &[WaitReason]) -> Decision {
    let Some((wait, delay)) = waits.iter().find_map(|wait| Some((wait, wait.delay()?))) else { return Decision::Allow };
    let destination = facts.destination.as_ref();
    let after = if matches!(wait, WaitReason::StartTime { .. } | WaitReason::NameTaken { .. }) {
        delay.max(LEAST)
    } else {
        // Keep the jitter small, because a window may be open for only one minute after a wait of days.
        let spread =
            if destination.is_some_and(|one| !one.rules.windows.is_empty()) { WINDOW_JITTER } else { Duration::MAX };
        with_jitter(delay.max(LEAST), facts.jitter).min(delay.saturating_add(spread))
    };
    Decision::Later { after, code: wait.code(), sentence: wait.sentence(destination.map_or("", |one| one.name)) }
}

/// True if the job is allowed only as the probe of an unreachable destination. The caller must make it the probe before
/// the claim.
pub fn is_probe(facts: &PolicyInput<'_>) -> bool {
    facts.destination.as_ref().is_some_and(|destination| matches!(destination.state, State::Paused(_)))
        && evaluate(facts) == Decision::Allow
}

fn forbidden_scope(scope: &serde_json::Value, destination: &DestinationFacts<'_>) -> Option<Rejection> {
    let keys = match scope {
        serde_json::Value::Object(keys) => keys,
        serde_json::Value::Null => return None,
        serde_json::Value::Bool(_)
        | serde_json::Value::Number(_)
        | serde_json::Value::String(_)
        | serde_json::Value::Array(_) => {
            return Some(Rejection {
                code: "scope_not_an_object",
                sentence: "The scope is not a JSON object of names and values.".to_owned(),
            });
        }
    };
    let allowed = destination.rules.scope.as_ref()?;
    let key = keys.keys().find(|key| !allowed.contains(*key))?;
    Some(Rejection {
        code: "scope_forbidden",
        sentence: format!(
            "The destination {} does not allow the scope parameter {key:?}; its rules allow {}.",
            destination.name,
            if allowed.is_empty() {
                "none".to_owned()
            } else {
                let allowed: Vec<String> = allowed.iter().map(|key| format!("{key:?}")).collect();
                format!("only {}", allowed.join(", "))
            }
        ),
    })
}

fn forbidden_key(key: &str, destination: &DestinationFacts<'_>) -> Option<Rejection> {
    let pattern = destination.keys.filter(|pattern| !pattern.accepts(key))?;
    Some(Rejection {
        code: "key_forbidden",
        sentence: format!(
            "The destination {} accepts only delivery keys that match `{pattern}`, and {key:?} does not.",
            destination.name
        ),
    })
}

#[cfg(test)]
mod tests;
