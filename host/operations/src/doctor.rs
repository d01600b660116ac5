//! What is wrong with an installation, what that means, and what to do. The metrics count the same findings.

mod schedules;

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};
use waybill_store::health::{self, ChannelHealth, DestinationHealth, Health};
use waybill_store::hosts::{self, Host, HostRole};
use waybill_store::{Pool, StoreError};

use self::schedules::SchedulesAndVersions;

const QUEUED_TOO_LONG_SECONDS: u32 = 3600;
const UNDRAINED_TOO_LONG_SECONDS: u32 = 300;
/// This many reclaimed outbox entries in an hour are more than two pages of the default size.
const FREQUENT_RECLAIMS: u32 = 25;
const CLOCK_TOLERANCE_SECONDS: f64 = 5.0;
const LEAST_FREE_MIB: u32 = 1024;
const EXPIRY_NOTICE: Duration = Duration::days(14);

/// One check, and what it found.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Diagnosis {
    /// Stable.
    pub check: String,
    /// Empty if all is well.
    pub findings: Vec<String>,
    /// False: what it finds is worth knowing, and may be intended.
    pub serious: bool,
    /// What a finding means, and what to do.
    pub advice: String,
}

pub struct Examination {
    pub health: Health,
    /// The hosts that are running.
    pub hosts: Vec<Host>,
    pub concerns: Vec<health::Concern>,
    pub now: OffsetDateTime,
    schedules: SchedulesAndVersions,
}

impl Examination {
    pub async fn read(pool: &Pool) -> Result<Self, StoreError> {
        let hosts = hosts::list(pool).await?.into_iter().filter(|host| host.running).collect();
        Ok(Self {
            health: health::read(pool).await?,
            hosts,
            concerns: health::concerns(pool, None).await?,
            now: waybill_store::clock(pool).await?,
            schedules: SchedulesAndVersions::read(pool).await?,
        })
    }

    pub fn diagnoses(&self) -> Vec<Diagnosis> {
        [
            self.of_database(),
            self.of_jobs(),
            self.of_concerns(),
            self.schedules.diagnoses(),
            self.of_outbox(),
            self.of_hosts(),
        ]
        .concat()
    }

    fn of_database(&self) -> Vec<Diagnosis> {
        vec![
            problem(
                "restore",
                self.health.held.then(|| "the database was restored or failed over".to_owned()),
                "All jobs are held back. See `waybill database show`.",
            ),
            problem(
                "database_settings",
                self.health.unsafe_settings.iter().map(|name| format!("{name} is off")),
                "Without fsync and full_page_writes a power failure can erase deliveries; without autovacuum the queue slows down. Turn them on.",
            ),
        ]
    }

    fn of_jobs(&self) -> Vec<Diagnosis> {
        let each = |find: &dyn Fn(&DestinationHealth) -> Option<String>| -> Vec<String> {
            self.health
                .destinations
                .iter()
                .filter_map(|one| Some(format!("{} of {}: {}", one.name, one.tenant, find(one)?)))
                .collect()
        };
        let is_served = |one: &DestinationHealth| {
            self.hosts.iter().any(|host| host.runs(HostRole::Worker) && host.serves.contains(&one.id))
        };
        vec![
            problem(
                "unknown_outcomes",
                each(&|one| some(one.unknown, "waiting")),
                "The partner may or may not have these files. See `waybill job list --status unknown`, then `waybill job explain`.",
            ),
            problem(
                "needs_attention",
                each(&|one| (one.enabled && one.needs_attention).then(|| format!("{} queued", one.queued))),
                "Its jobs wait for a person. `waybill destination list` says what to fix.",
            ),
            problem(
                "unserved",
                each(&|one| some(one.queued, "queued").filter(|_| one.enabled && !is_served(one))),
                "No running worker has its bundle. See `waybill partner list` and `waybill host list`.",
            ),
            problem(
                "oldest_queued",
                each(&|one| {
                    (one.enabled
                        && one.oldest_queued_seconds > QUEUED_TOO_LONG_SECONDS
                        && (one.paused || !one.has_windows))
                        .then(|| format!("{} minutes", one.oldest_queued_seconds / 60))
                }),
                "A job has been due for over an hour. `waybill job explain` says what it waits for.",
            ),
            problem(
                "swept_often",
                each(&|one| some(one.swept_often, "queued")),
                "These jobs were woken three times, and no worker got the wake-up. Check the broker and the dead letters.",
            ),
        ]
    }

    fn of_concerns(&self) -> Vec<Diagnosis> {
        let diagnose = |(kind, advice)| {
            let own = self.concerns.iter().filter(|one| one.kind == kind);
            problem(
                kind,
                own.map(|one| {
                    format!(
                        "{}: {}{}",
                        one.destination_name,
                        one.subject,
                        one.job.map(|job| format!(" (job {job})")).unwrap_or_default()
                    )
                }),
                advice,
            )
        };
        [
            ("deadline_missed", "These files should be there by now. `waybill job explain` says why they are not."),
            (
                "small_export",
                "These exports are empty or much smaller than expected. `waybill job approve` or cancel them.",
            ),
            (
                "unclear_answer",
                "Such a file may be a refusal. Read it, and correct the job's record or [contract.acknowledgment]. The finding ends when a check no longer finds the file, or a week after the last check.",
            ),
            ("order_blocked", "Later jobs wait for these. Settle or replace them, or `waybill job release` them."),
            ("serial_held", "After a restore, state the last number with `waybill destination serial --last`."),
            (
                "standing_order_held",
                "After a restore, these replace nothing until you give them again with `waybill destination standing-order --times`.",
            ),
            (
                "unknown_file",
                "A file that Waybill does not know has this name, so every job fails. If it may be overwritten, `waybill job adopt` it; `waybill job explain` says more.",
            ),
            ("schedule_stuck", "`waybill schedule list` says what is wrong."),
        ]
        .map(diagnose)
        .into()
    }

    fn of_outbox(&self) -> Vec<Diagnosis> {
        let each = |find: fn(&ChannelHealth) -> Option<String>| {
            self.health.channels.iter().filter_map(move |one| Some(format!("{}: {}", one.name, find(one)?)))
        };
        let owners: Vec<_> = self.hosts.iter().filter_map(|host| host.report.outbox_owner.as_ref()).collect();
        let collides = |host: &Host| {
            let owner = host.report.outbox_owner.as_ref()?;
            if host.report.claim_leases_off && owners.len() > 1 {
                return Some("drains without claim leases, and not alone".to_owned());
            }
            (owners.iter().filter(|other| **other == owner).count() > 1).then(|| format!("shares the owner {owner}"))
        };
        vec![
            problem(
                "dead_letters",
                each(|one| some(one.dead, "dead")),
                "The drain has given up on these. See `waybill outbox list`, fix the cause, then `waybill outbox replay`.",
            ),
            note(
                "retries",
                each(|one| some(one.retrying, "retrying")),
                "These failed and will be tried again. `waybill outbox list --retrying` shows why.",
            ),
            problem(
                "undrained",
                each(|one| some(one.ready, "ready").filter(|_| one.oldest_ready_seconds > UNDRAINED_TOO_LONG_SECONDS)),
                "Entries have been ready for over five minutes. Run a host with the role upkeep, and with this webhook in its configuration.",
            ),
            problem(
                "expired_claims",
                each(|one| some(one.expired, "expired")),
                "A dispatcher died or hangs, and no other has taken over. Check the hosts with the role upkeep.",
            ),
            problem(
                "frequent_reclaims",
                each(|one| some(one.reclaimed, "in the last hour").filter(|_| one.reclaimed >= FREQUENT_RECLAIMS)),
                "Dispatchers crash, or take longer than their lease. Read their logs, or raise `[dispatcher] lease_seconds`.",
            ),
            problem(
                "duplicate_workers",
                self.each_host(collides),
                "Entries may be emitted twice, or nobody can tell by whom. Turn claim leases on, and give each host its own owner.",
            ),
            note(
                "claim_leases",
                self.each_host(|host| host.report.claim_leases_off.then(|| "claim leases are off".to_owned())),
                "Only one host may have the role upkeep while `[dispatcher] claim_leases` is false.",
            ),
        ]
    }

    fn of_hosts(&self) -> Vec<Diagnosis> {
        let missing = [HostRole::Worker, HostRole::Upkeep]
            .into_iter()
            .filter(|role| !self.hosts.iter().any(|host| host.runs(*role)));
        let brokers: BTreeSet<_> = self.hosts.iter().filter_map(|host| host.report.broker.as_ref()).collect();
        let mut broker = self.each_host(|host| host.report.broker_unreachable.then(|| "cannot reach it".to_owned()));
        broker.extend((brokers.len() > 1).then(|| "some hosts use PostgreSQL and others NATS".to_owned()));
        let expiries = || self.hosts.iter().flat_map(|host| &host.report.expiries);
        let ending = expiries().filter_map(|one| {
            let at = one.at.filter(|at| at.0 < self.now + EXPIRY_NOTICE)?;
            Some(format!("{} {} at {at}", one.what, if at.0 < self.now { "ended" } else { "ends" }))
        });
        let tokens = self.health.expiring_tokens.iter().map(|name| format!("the token {name}"));
        vec![
            problem(
                "hosts",
                missing.map(|role| format!("no running host has the role {}", role.as_str())),
                "Nothing is delivered without both a worker and upkeep. Start `waybill serve`.",
            ),
            problem(
                "broker",
                broker,
                "Jobs wait, and none is lost. Check that NATS runs with JetStream (`-js`), and that all hosts have the same `[broker]`.",
            ),
            problem(
                "clock",
                self.each_host(|host| {
                    Some(host.report.clock_ahead_seconds)
                        .filter(|ahead| ahead.abs() > CLOCK_TOLERANCE_SECONDS)
                        .map(|ahead| format!("{ahead:+.0} s against the database"))
                }),
                "Leases are safe, but buckets, receivers of webhooks and sign-ins may refuse the host. Run NTP on both machines.",
            ),
            problem(
                "disk",
                self.each_host(|host| {
                    host.report.free_mib.filter(|free| *free < LEAST_FREE_MIB).map(|free| format!("{free} MiB free"))
                }),
                "Files are built in the data directory, and their jobs wait while it is full. Make room.",
            ),
            problem(
                "bundles",
                self.hosts.iter().flat_map(|host| host.report.refused_bundles.clone()),
                "A host that has an earlier version goes on delivering with that one. Correct the bundle.",
            ),
            problem("expiry", ending.chain(tokens), "These end within 14 days, or have ended. Renew them."),
            problem(
                "keys",
                expiries().filter_map(|one| Some(format!("{} cannot be used: {}", one.what, one.unusable.as_ref()?))),
                "Jobs of these destinations wait. Correct the key, then run `waybill partner check`.",
            ),
            note(
                "expiry_unknown",
                expiries().filter(|one| one.at.is_none() && one.unusable.is_none()).map(|one| one.what.clone()),
                "The host cannot tell when these end.",
            ),
        ]
    }

    fn each_host(&self, find: impl Fn(&Host) -> Option<String>) -> Vec<String> {
        self.hosts.iter().filter_map(|host| Some(format!("{}: {}", host.id, find(host)?))).collect()
    }
}

fn some(count: u32, what: &str) -> Option<String> {
    (count > 0).then(|| format!("{count} {what}"))
}

fn problem(check: &str, findings: impl IntoIterator<Item = String>, advice: &str) -> Diagnosis {
    let findings = BTreeSet::from_iter(findings).into_iter().collect();
    Diagnosis { check: check.to_owned(), findings, serious: true, advice: advice.to_owned() }
}

fn note(check: &str, findings: impl IntoIterator<Item = String>, advice: &str) -> Diagnosis {
    Diagnosis { serious: false, ..problem(check, findings, advice) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn found(health: Health, report: &Value) -> Vec<String> {
        let then = "1970-01-01T00:00:00Z";
        let host = json!({ "id": "a", "version": "", "roles": ["worker", "upkeep"], "serves": [], "running": true,
                           "started_at": then, "seen_at": then, "report": report });
        let examination = Examination {
            health,
            concerns: Vec::new(),
            hosts: vec![serde_json::from_value(host).unwrap()],
            now: OffsetDateTime::UNIX_EPOCH,
            schedules: SchedulesAndVersions::default(),
        };
        examination.diagnoses().into_iter().filter(|one| !one.findings.is_empty()).map(|one| one.check).collect()
    }

    #[test]
    fn ops_03_each_threshold_is_where_the_guide_says() {
        let at = |beyond: u32| {
            let destination =
                DestinationHealth { enabled: true, oldest_queued_seconds: 3600 + beyond, ..Default::default() };
            let channel = ChannelHealth {
                ready: 1,
                oldest_ready_seconds: 300 + beyond,
                expired: beyond,
                reclaimed: 24 + beyond,
                ..Default::default()
            };
            let report = json!({ "clock_ahead_seconds": -5.0 - f64::from(beyond), "free_mib": 1024 - beyond,
                                 "expiries": [{ "what": "key", "at": format!("1970-01-{}T00:00:00Z", 15 - beyond) }] });
            found(Health { destinations: vec![destination], channels: vec![channel], ..Health::default() }, &report)
        };
        assert_eq!(at(0), [""; 0]);
        assert_eq!(
            at(1),
            ["oldest_queued", "undrained", "expired_claims", "frequent_reclaims", "clock", "disk", "expiry"]
        );
    }
}
