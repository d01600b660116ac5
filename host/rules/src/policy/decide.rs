//! Lists everything that a queued job waits for, and makes policy's decision from that.

use std::time::Duration;

use serde::Deserialize;
use time::OffsetDateTime;

use super::conditions::Conditions;
use super::evaluate::{self, Decision, PolicyInput, Rejection};
use super::name_wait::NameWait;
use super::rules::Rate;
use super::wait::{EndedBy, WaitReason};
use crate::file_set::{FileSet, Turn};
use crate::job::status::Status;
use crate::pieces::{Pieces, RunStep};
use crate::zone::Zone;

/// The obstacles that a worker discovers only by trying to claim a job, and so does not read beforehand.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct ClaimObstacles {
    pub is_held: bool,
    pub rate: Option<ExhaustedRate>,
    /// The limit of sessions, if all are in use.
    pub sessions: Option<u32>,
    /// Waybill has lowered that limit to one for a while, because of the server's replies.
    pub sessions_are_reduced: bool,
    /// Another run of the destination is building its pieces.
    pub waits_for_build: bool,
    /// Whether a running host still has the job's own query. It is set only if the job was scheduled with another query
    /// than the active one.
    pub own_query_is_served: Option<bool>,
    pub has_only_other_bundles: bool,
    /// An automatic retry may replace the failed job that this one waits for.
    pub ahead_awaits_automatic_retry: bool,
    pub broker_is_away: bool,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub struct ExhaustedRate {
    rate: Rate,
    #[serde(with = "time::serde::rfc3339")]
    has_room_at: OffsetDateTime,
}

/// Policy's whole decision about a queued job.
pub fn decide(facts: &PolicyInput<'_>, conditions: &Conditions) -> Decision {
    // Times, windows and limits apply to each piece, and not to the run that waits for them.
    if let Some(pieces) = conditions.awaited_pieces() {
        return if pieces.next == Some(RunStep::End) {
            let sentence = format!("The run ended before all of its rows were delivered. {}", pieces.progress());
            Decision::Reject(Rejection { code: "pieces_incomplete", sentence })
        } else {
            evaluate::first_deferral(facts, &[wait_for(pieces)])
        };
    }
    if let Some(sentence) = conditions.too_late() {
        let waited = conditions
            .name_wait
            .as_ref()
            .map(|wait| format!(" The job was waiting for the file name {:?} to become free.", wait.name));
        return Decision::Reject(Rejection { code: "too_late", sentence: sentence + &waited.unwrap_or_default() });
    }
    if let Some(rejection) = evaluate::rejection_of_terms(facts).or_else(|| rejection_of_file(conditions)) {
        return Decision::Reject(rejection);
    }
    let mut decision = evaluate::first_deferral(facts, &waits(facts, conditions, &ClaimObstacles::default()));
    if let (Decision::Later { after, .. }, Some(latest)) = (&mut decision, conditions.not_after) {
        *after = (*after).min((latest - conditions.now).unsigned_abs() + Duration::from_secs(1));
    }
    decision
}

/// Lists everything that a queued job waits for, except a free host. The reason to show first comes first.
pub fn waits(facts: &PolicyInput<'_>, conditions: &Conditions, obstacles: &ClaimObstacles) -> Vec<WaitReason> {
    // In recovery mode, nobody can end any other wait, so this is the only reason given.
    if obstacles.is_held {
        return vec![WaitReason::Held];
    }
    let (now, rules) = (conditions.now, facts.destination.as_ref().map(|destination| destination.rules));
    let mut waits = evaluate::lasting_waits(facts);
    if let Some(pieces) = conditions.awaited_pieces() {
        // What keeps its pieces in the queue keeps the run there too.
        waits.extend(conditions.keyed.waits.map(WaitReason::Rows).into_iter().chain(evaluate::outage(facts)));
        waits.retain(|_| pieces.under_way > 0);
        waits.push(wait_for(pieces));
        return waits;
    }
    waits.extend(of_job(conditions, obstacles));
    // An unreachable destination that is due for its next try must not hide a limit that lasts longer.
    let mut outage = evaluate::outage(facts);
    if conditions.is_asked_to_wait
        && let [WaitReason::Unreachable { left }] = outage[..]
        && !left.is_zero()
    {
        outage = vec![WaitReason::AskedToWait { left }];
    }
    waits.extend(outage.extract_if(.., |wait| *wait != WaitReason::Unreachable { left: std::time::Duration::ZERO }));
    let name_wait = conditions.name_wait.as_ref().filter(|wait| wait.failed_ahead().is_none());
    waits.extend(
        name_wait
            .and_then(|wait| Some(WaitReason::NameTaken { sentence: wait.sentence()?, check_in: wait.check_in(now) })),
    );
    for mut wait in evaluate::limits(facts) {
        if let (WaitReason::WindowClosed { left }, Some(zone)) =
            (&mut wait, rules.and_then(|rules| rules.time_zone.as_ref()))
        {
            *left = in_real_time(zone, now, *left);
        }
        waits.push(wait);
    }
    waits.extend(obstacles.rate.map(|ExhaustedRate { rate, has_room_at }| WaitReason::Rate {
        rate,
        left: (has_room_at - now).try_into().unwrap_or_default(),
        is_of_endpoint: rules.is_none_or(|rules| rules.rate != Some(rate)),
    }));
    waits.extend(outage);
    waits.extend(
        obstacles.sessions.map(|most| WaitReason::Sessions { most, is_reduced: obstacles.sessions_are_reduced }),
    );
    waits.extend(obstacles.waits_for_build.then(|| WaitReason::Pieces {
        sentence: "The job is waiting until another run of its destination has built its pieces.".to_owned(),
        ended_by: EndedBy::Waybill,
    }));
    waits.extend(obstacles.broker_is_away.then_some(WaitReason::BrokerAway));
    waits
}

fn wait_for(pieces: &Pieces) -> WaitReason {
    let ended_by = match (pieces.under_way, pieces.failed, pieces.unknown) {
        (0, 1.., _) => EndedBy::Person,
        (0, 0, 1..) => EndedBy::Partner,
        _ => EndedBy::Waybill,
    };
    WaitReason::Pieces { sentence: pieces.progress(), ended_by }
}

fn of_job(conditions: &Conditions, obstacles: &ClaimObstacles) -> impl Iterator<Item = WaitReason> {
    let behind = |status| EndedBy::behind(status, obstacles.ahead_awaits_automatic_retry);
    let in_set = match conditions.set.as_ref().map(FileSet::turn) {
        Some(Turn::After(file)) => Some(WaitReason::InSet {
            file: file.kept.name.clone(),
            why: conditions.name_wait.as_ref().and_then(NameWait::sentence),
            ended_by: if file.status == Status::Queued && file.kept.awaits_approval {
                EndedBy::Person
            } else {
                behind(file.status)
            },
        }),
        Some(Turn::Now | Turn::Never(_)) | None => None,
    };
    let records_rows = !conditions.keyed.queries.is_empty() && conditions.fixed_file().is_none();
    let (order, missing) = (conditions.order.as_ref(), &conditions.keyed.missing_protection);
    [
        conditions.keyed.waits.map(WaitReason::Rows),
        conditions
            .unapproved()
            .filter(|small| !small.skip)
            .map(|small| WaitReason::SmallExport { why: small.why.clone() }),
        conditions.file_to_approve().map(|kept| WaitReason::Approval { sentence: kept.approval_sentence() }),
        conditions.calendar_ends_with.map(|last_year| WaitReason::CalendarEnded { last_year }),
        in_set,
        obstacles.own_query_is_served.map(|is_served| WaitReason::QueryChanged { is_served }),
        conditions
            .job_ahead()
            .map(|ahead| WaitReason::InOrder { ended_by: behind(ahead.status), ahead: ahead.clone() }),
        order.filter(|order| order.serial_held).map(|_| WaitReason::SerialHeld),
        (!missing.is_empty()).then(|| WaitReason::Unprotected { missing: missing.clone() }),
        (records_rows && obstacles.has_only_other_bundles && missing.is_empty()).then_some(WaitReason::OtherBundle),
    ]
    .into_iter()
    .flatten()
}

fn rejection_of_file(conditions: &Conditions) -> Option<Rejection> {
    // While the ledger waits for a person's decision, reject nothing: the decision may change each reason below.
    if conditions.keyed.waits.is_some() {
        return None;
    }
    if let Some(obstacle) = conditions.keyed.obstacle {
        return Some(Rejection { code: "rows_moved_on", sentence: obstacle.sentence().to_owned() });
    }
    if let Some(small) = conditions.unapproved() {
        let sentence = format!("{} The contract says to send no file in this case.", small.why);
        return small.skip.then_some(Rejection { code: "nothing_to_send", sentence });
    }
    match conditions.set.as_ref()?.turn() {
        Turn::Never(sentence) => Some(Rejection { code: "set_incomplete", sentence }),
        Turn::Now | Turn::After(_) => None,
    }
}

/// A wait by the wall clock is an hour shorter when summer time begins in it, and an hour longer when it ends.
fn in_real_time(zone: &Zone, now: OffsetDateTime, wall: Duration) -> Duration {
    let local = zone.at(now);
    let then = local.datetime().checked_add(wall).and_then(|then| then.to_zoned_datetime(local.time_zone().clone()));
    then.ok().and_then(|then| local.duration_until(&then).try_into().ok()).unwrap_or(wall)
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;

    #[test]
    fn a_window_opens_by_the_wall_clock() {
        let berlin = Zone::try_from("Europe/Berlin".to_owned()).unwrap();
        let six_hours = |now| in_real_time(&berlin, now, Duration::from_hours(6)).as_secs() / 3600;
        assert_eq!([datetime!(2026-03-28 23:00 UTC), datetime!(2026-10-24 22:00 UTC)].map(six_hours), [5, 7]);
    }
}
