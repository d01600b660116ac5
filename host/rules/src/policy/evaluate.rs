//! The decision, over facts that were read together.

use std::time::Duration;

use uuid::Uuid;

use super::delay::with_jitter;
use super::rules::{DestinationRules, Weekday};
use crate::job::delivery_key::KeyPattern;

/// What policy says of a queued job.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum Decision {
    Allow,
    /// Never on these terms.
    Reject(Rejection),
    /// Not now. The wake-up is handed back with this delay; no attempt is spent.
    Later {
        after: Duration,
        code: &'static str,
        sentence: String,
    },
}

/// Why terms were rejected: a stable code, and a sentence that says what is wrong with them. It is read once the job has ended, so it
/// asks for no edit.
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
    /// Drawn by the caller; spreads what is deferred for the same reason.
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
    /// Somebody has to mend it (a refused key, an unknown host key); why, in the words of the error.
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
    /// Of the oldest of them: how long ago.
    pub oldest: Duration,
}

/// The time of the week by the database's clock, in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clock {
    pub day: Weekday,
    /// Second of the day.
    pub second: u32,
}

/// How often a job asks again whether a person has repaired its destination.
const MENDED: Duration = Duration::from_mins(5);
/// How often a job asks again whether another job's probe has ended.
const PROBE: Duration = Duration::from_secs(15);
/// The most that is added to a wait where the destination has windows.
const WINDOW_JITTER: Duration = Duration::from_secs(2);
/// The least delay, so that a limit at its edge does not make a worker spin.
const LEAST: Duration = Duration::from_secs(1);

/// Decides by the job's terms and its destination. [`decide`](super::decide) adds the job's other conditions.
///
/// The first reason in this order is the one that is given: the job's start time, then its terms, then what a person
/// has to repair, and last what passes by itself.
pub fn evaluate(facts: &PolicyInput<'_>) -> Decision {
    if !facts.starts_in.is_zero() {
        return Decision::Later {
            after: facts.starts_in.max(LEAST),
            code: "not_before",
            sentence: "The job is scheduled for later.".to_owned(),
        };
    }
    // A window may be open for one minute after a wait of days.
    let has_windows = facts.destination.as_ref().is_some_and(|destination| !destination.rules.windows.is_empty());
    let spread = if has_windows { WINDOW_JITTER } else { Duration::MAX };
    let later = |after: Duration, code, sentence| Decision::Later {
        after: with_jitter(after.max(LEAST), facts.jitter).min(after.saturating_add(spread)),
        code,
        sentence,
    };
    let Some(destination) = &facts.destination else {
        return later(
            MENDED,
            "destination_unknown",
            "No host has loaded a bundle with this destination yet.".to_owned(),
        );
    };
    if destination.tenant != facts.tenant {
        return Decision::Reject(Rejection {
            code: "destination_not_found",
            sentence: "The tenant has no such destination.".to_owned(),
        });
    }
    if let Some(rejection) =
        forbidden_scope(facts.scope, destination).or_else(|| forbidden_key(facts.new_key?, destination))
    {
        return Decision::Reject(rejection);
    }
    let name = destination.name;
    if !destination.enabled {
        return later(MENDED, "destination_disabled", format!("The destination {name} is disabled by its operator."));
    }
    if !destination.served {
        return later(MENDED, "destination_not_served", format!("This host does not serve the destination {name}."));
    }
    match destination.state {
        State::Ready => {}
        State::NeedsAttention { why } => {
            return later(MENDED, "needs_attention", format!("The destination {name} needs attention: {why}"));
        }
        State::Paused(pause) => {
            if !pause.left.is_zero() {
                return later(
                    pause.left,
                    "paused",
                    format!(
                        "The partner of the destination {name}, or the database of one of its queries, could not be reached recently."
                    ),
                );
            }
            if pause.probing {
                return later(
                    PROBE,
                    "probing",
                    format!("Another job is testing whether the destination {name} works again."),
                );
            }
        }
    }
    let opens_in = destination.rules.opens_in(facts.clock.day, facts.clock.second);
    if !opens_in.is_zero() {
        return later(opens_in, "window_closed", format!("The delivery window of the destination {name} is closed."));
    }
    match destination.rules.rate {
        Some(rate) if destination.load.started >= rate.jobs => {
            let left = Duration::from_secs(u64::from(rate.seconds)).saturating_sub(destination.load.oldest);
            let limit = format!("{} jobs in {} seconds", rate.jobs, rate.seconds);
            later(left, "rate_limited", format!("The destination {name} accepts at most {limit}."))
        }
        Some(_) | None => Decision::Allow,
    }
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
