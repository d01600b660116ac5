//! Everything that needs a person as one list, the worst first. The console and `waybill status` show it.

use std::collections::BTreeMap;

use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::attention::{Announcement, AttentionKind};
use waybill_rules::status::delivery::{DeliveryStatus, StatusFacts};
use waybill_rules::zone::Zone;
use waybill_store::Timestamp;
use waybill_store::attention::findings::RecordedFinding;
use waybill_store::attention::problems::Problem;
use waybill_store::health::Concern;
use waybill_store::hosts::HostRole;

use super::kinds::{self, Texts};
use super::overview::{Attention, MOST_OF_A_STATE};
use super::states::{Badge, FileState, Tone, reason};
use crate::text::titles;
use crate::text::words::{at, bounded, sentence};

/// The most characters of a cause or a finding.
const LONGEST: usize = 300;
/// Further findings of one check, and further destinations with one cause, are only counted.
const NAMED_FINDINGS: usize = 3;

/// One row of the list.
#[derive(Debug)]
pub struct Item<'a> {
    pub badge: Badge,
    pub title: String,
    pub why: String,
    pub about: About<'a>,
}

#[derive(Debug, Clone, Copy)]
pub enum About<'a> {
    /// No host delivers.
    Hosts,
    File(&'a Problem),
    Concern(&'a Concern),
    /// All findings of one of the doctor's checks.
    Check(&'a AttentionKind),
}

/// A job has one row, even if it is a problem and a concern.
pub fn items<'a>(needs: &'a Attention, zone: &Zone, now: OffsetDateTime) -> Vec<Item<'a>> {
    let mut items = Vec::from_iter(needs.stopped.then(|| Item {
        badge: Badge { word: "Stopped", tone: Tone::Bad },
        title: "Deliveries have stopped".to_owned(),
        why: why_stopped(&needs.missing_roles).to_owned(),
        about: About::Hosts,
    }));
    items.extend(needs.problems.iter().map(|problem| of_problem(problem, zone, now)));
    let (blocked, others): (Vec<_>, Vec<_>) =
        needs.concerns.iter().partition(|one| one.kind == AttentionKind::NeedsAttention);
    items.extend(of_blocked_destinations(&blocked, zone, now));
    for concern in others {
        let own = of_concern(concern, zone, now);
        let is_approval = concern.kind.treatment().announcement == Announcement::AsApprovalRequest;
        match items.iter_mut().find(|item| item.about.includes(concern)) {
            // The cause of a file that is still on its way already says what it waits for.
            Some(Item { about: About::File(problem), badge, .. })
                if is_approval && matches!(problem.state, FileState::Overdue | FileState::Replacing) =>
            {
                *badge = Badge::of_problem(problem, true);
            }
            Some(item) if item.why == own.why => {}
            Some(item) => item.why = format!("{} {}", item.why, own.why),
            None => items.push(own),
        }
    }
    let mut checks = BTreeMap::<_, Vec<_>>::new();
    for finding in &needs.findings {
        checks.entry(finding.check.code()).or_default().push(finding);
    }
    items.extend(checks.values().filter_map(|findings| of_check(findings)));
    items.sort_by_key(|item| (item.badge.tone, item.about.rank()));
    items
}

const fn why_stopped(missing: &[HostRole]) -> &'static str {
    match missing {
        [HostRole::Worker] => "No running host has the worker role.",
        [HostRole::Upkeep] => "No running host has the upkeep role.",
        _ => "No running host has the worker role or the upkeep role.",
    }
}

impl<'a> About<'a> {
    /// The job that it is about. An answer that needs a person is an item of its own.
    pub fn job(self) -> Option<Uuid> {
        match self {
            Self::File(problem) => problem.job,
            Self::Concern(concern) => concern.job.filter(|_| concern.answer.is_none()),
            Self::Hosts | Self::Check(_) => None,
        }
    }

    /// True if the concern belongs in this row. A failing query goes with a failed file, which it keeps from being built again.
    fn includes(self, concern: &Concern) -> bool {
        match self {
            Self::File(problem) if concern.kind == AttentionKind::QueryFails => {
                problem.state == FileState::Failed
                    && problem.file.is_none()
                    && problem.destination == concern.destination
            }
            _ => self.job().is_some_and(|job| About::Concern(concern).job() == Some(job)),
        }
    }

    /// The tenant and the destination, unless it is about the installation.
    pub const fn place(self) -> Option<(Uuid, Uuid)> {
        match self {
            Self::File(problem) => Some((problem.tenant, problem.destination)),
            Self::Concern(concern) => Some((concern.tenant, concern.destination)),
            Self::Hosts | Self::Check(_) => None,
        }
    }

    pub fn destination_name(self) -> Option<&'a str> {
        match self {
            Self::File(problem) => Some(&problem.destination_name),
            Self::Concern(concern) => Some(&concern.destination_name),
            Self::Hosts | Self::Check(_) => None,
        }
    }

    /// True if it may well resolve itself: a retry is on its way, or the partner still has time to confirm the file.
    pub fn can_wait(self) -> bool {
        matches!(self, Self::File(problem) if !problem.late && (problem.state == FileState::Replacing || problem.awaited_until.is_some()))
    }

    /// The order among rows of one colour. What stops many files comes before a single file.
    fn rank(self) -> Rank {
        match self {
            Self::Hosts | Self::Check(AttentionKind::Restore) => Rank::Installation,
            Self::Concern(concern) if concern.kind == AttentionKind::NeedsAttention => Rank::Destination,
            Self::File(_) if self.can_wait() => Rank::CanWait,
            Self::File(problem) => Rank::File(StatusFacts::of(problem.state).assess().status, problem.state),
            Self::Concern(concern) => Rank::Concern(concern.kind.clone()),
            Self::Check(_) => Rank::Finding,
        }
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Installation,
    Destination,
    File(DeliveryStatus, FileState),
    Concern(AttentionKind),
    Finding,
    CanWait,
}

fn of_problem<'a>(problem: &'a Problem, zone: &Zone, now: OffsetDateTime) -> Item<'a> {
    let (destination, since) = (&problem.destination_name, problem.since);
    let title = match &problem.delivery_key {
        Some(key) => titles::title(destination, key, problem.created_at.unwrap_or(since).0, zone, now),
        None => format!("{destination}, {}", titles::dated("file", problem.due_at.unwrap_or(since).0, zone, now)),
    };
    let why = match problem.awaited_until {
        Some(Timestamp(until)) if !problem.late => {
            format!("It may have arrived, and the partner has until {} to confirm that.", at(until))
        }
        _ => reason(problem.state, problem.why.as_deref()).unwrap_or_default(),
    };
    Item { badge: Badge::of_problem(problem, false), title, why, about: About::File(problem) }
}

fn of_concern<'a>(concern: &'a Concern, zone: &Zone, now: OffsetDateTime) -> Item<'a> {
    let Texts { badge: word, meaning, .. } = kinds::texts(&concern.kind);
    let (destination, subject) = (&concern.destination_name, &concern.subject);
    Item {
        badge: Badge { word, tone: if concern.kind == AttentionKind::NeedsAttention { Tone::Bad } else { Tone::Warn } },
        title: if subject == destination {
            destination.clone()
        } else {
            titles::title(destination, subject, concern.created_at.map_or(now, |at| at.0), zone, now)
        },
        why: concern.why.as_ref().map_or(meaning.to_owned(), |why| bounded(&sentence(why), LONGEST)),
        about: About::Concern(concern),
    }
}

/// Destinations that are blocked by the same cause have one row.
fn of_blocked_destinations<'a>(blocked: &[&'a Concern], zone: &Zone, now: OffsetDateTime) -> Vec<Item<'a>> {
    let mut causes = Vec::<(&Concern, Vec<&str>)>::new();
    for concern in blocked {
        match causes.iter_mut().find(|(first, _)| first.why == concern.why) {
            Some((_, names)) => names.push(&concern.destination_name),
            None => causes.push((concern, vec![&concern.destination_name])),
        }
    }
    let at_least = if blocked.len() >= MOST_OF_A_STATE.into() { "at least " } else { "" };
    let of_cause = |(first, names): (&'a Concern, Vec<&str>)| {
        let (named, others) = names.split_at(names.len().min(NAMED_FINDINGS));
        let more = if others.is_empty() { String::new() } else { format!(" and {at_least}{} more", others.len()) };
        Item { title: named.join(", ") + &more, ..of_concern(first, zone, now) }
    };
    causes.into_iter().map(of_cause).collect()
}

fn of_check<'a>(findings: &[&'a RecordedFinding]) -> Option<Item<'a>> {
    let (named, others) = findings.split_at(findings.len().min(NAMED_FINDINGS));
    let first = named.first()?;
    let named: Vec<_> = named.iter().map(|one| one.finding.as_str()).collect();
    let more = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
    Some(Item {
        badge: Badge {
            word: "Finding",
            tone: if first.check == AttentionKind::Restore { Tone::Bad } else { Tone::Warn },
        },
        title: bounded(&named.join("; "), LONGEST) + &more,
        why: first.advice.clone(),
        about: About::Check(&first.check),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use time::macros::datetime;

    use super::*;

    #[test]
    fn stopped_deliveries_name_the_missing_role() {
        let needs = json!({ "problems": [], "concerns": [], "findings": [], "problem_count": 0, "stopped": true, "missing_roles": ["upkeep"] });
        let needs = serde_json::from_value(needs).unwrap();
        let all = items(&needs, &Zone::default(), OffsetDateTime::UNIX_EPOCH);
        assert_eq!(all[0].why, "No running host has the upkeep role.");
    }

    #[test]
    fn the_worst_comes_first_and_a_job_has_one_row() {
        let (none, since) = (Uuid::nil(), "2027-01-05T06:00:00Z");
        let problem = |job, key: &str, state: &str, awaited_until: Option<&str>| {
            json!({ "id": none, "tenant": none, "destination": none, "destination_name": "acme", "job": Uuid::from_u128(job),
                    "delivery_key": key, "state": state, "late": false, "since": since, "awaited_until": awaited_until, "why": "Cause." })
        };
        let concern = |job: Option<u128>, kind: &str, subject: &str| {
            json!({ "kind": kind, "tenant": none, "destination": none, "destination_name": "acme",
                    "job": job.map(Uuid::from_u128), "subject": subject })
        };
        let needs = serde_json::from_value(json!({
            "problems": [
                problem(1, "awaited", "unknown", Some("2027-01-09T06:00:00Z")),
                problem(2, "partly", "rows_refused", None),
                problem(3, "lost", "unknown", None),
                problem(4, "orders-20270105T050000Z-634cbfee", "failed", None),
            ],
            "concerns": [concern(Some(5), "approval", "pay"), concern(Some(4), "order_blocked", "x"), concern(None, "needs_attention", "acme")],
            "findings": [{ "check": "disk", "subject": "", "finding": "the disk is full", "advice": "" }],
            "problem_count": 4,
            "stopped": false,
        }))
        .unwrap();
        let all = items(&needs, &Zone::default(), datetime!(2027-01-06 12:00 UTC));
        assert_eq!(
            all.iter().map(|item| format!("{}: {}", item.badge.word, item.title)).collect::<Vec<_>>(),
            [
                "Needs attention: acme",
                "Failed: acme, Tuesday's orders at 05:00 UTC",
                "Outcome unknown: acme, lost",
                "Incomplete: acme, partly",
                "Needs approval: acme, pay",
                "Finding: the disk is full",
                "Outcome unknown: acme, awaited",
            ]
        );
        assert!(all[1].why.starts_with("Cause. Later jobs wait"), "{}", all[1].why);
    }
}
