//! `waybill doctor`: checks what is wrong with an installation, and says what that means and what to do.
//!
//! The metrics count the same findings. A "problem" is a delivery that needs attention, and a "concern" is anything
//! else that waits for a person.

mod announcements;
mod concerns;
mod diagnosis;
mod outbox;
pub(crate) mod rows;
mod schedules;
pub mod snooze;
pub(crate) mod storage;

use std::collections::{BTreeSet, HashMap};

use time::{Duration, OffsetDateTime};
use uuid::Uuid;
use waybill_rules::attention::{AttentionKind, Source};
use waybill_rules::policy::WaitReason;
use waybill_rules::stored_text::token_label;
use waybill_store::Pool;
use waybill_store::attention::findings::Snoozed;
use waybill_store::attention::problems::{self, Problems};
use waybill_store::health::{self, DestinationHealth, Health};
use waybill_store::hosts::{self, Host, HostRole};
use waybill_store::order::{self, ShortCounter};
use waybill_store::rows::owed::{self, RowNote};

use self::diagnosis::check;
pub use self::diagnosis::{Diagnosis, Finding, SnoozedFinding};
use self::schedules::SchedulesAndVersions;
pub use self::storage::DATABASE_DISK_ADVICE;
use crate::attention::snoozes::Snoozes;
use crate::attention::{kinds, overview};
use crate::error::OperationError;
use crate::jobs::waiting;
use crate::text::words::counted;

const QUEUED_TOO_LONG_SECONDS: u32 = 3600;
/// The most files of one state that a check names.
const MOST_FILES: u16 = 50;
const CLOCK_TOLERANCE_SECONDS: f64 = 5.0;
const LEAST_FREE_MIB: u32 = 1024;
const EXPIRY_NOTICE: Duration = Duration::days(14);

pub struct Examination {
    pub health: Health,
    /// The hosts that are running.
    pub hosts: Vec<Host>,
    pub concerns: Vec<health::Concern>,
    pub problems: Problems,
    pub now: OffsetDateTime,
    snoozes: Snoozes,
    row_notes: Vec<RowNote>,
    short_counters: Vec<ShortCounter>,
    /// By destination, what its oldest job waits for, if that has been due for too long.
    long_waits: HashMap<Uuid, (WaitReason, waiting::Wait)>,
    schedules: SchedulesAndVersions,
}

impl Examination {
    pub async fn read(pool: &Pool) -> Result<Self, OperationError> {
        let mut problems = problems::list(pool, None, None, MOST_FILES).await?;
        overview::fill_in_causes(pool, &mut problems.listed).await?;
        let hosts = hosts::list(pool).await?.into_iter().filter(|host| host.running).collect();
        let health = health::read(pool).await?;
        Ok(Self {
            long_waits: long_waits(pool, &health).await?,
            health,
            hosts,
            concerns: [
                overview::as_concerns(&problems.listed),
                overview::concerns_with_snoozed(pool, None, None, None).await?,
            ]
            .concat(),
            problems,
            snoozes: Snoozes::read(pool).await?,
            row_notes: owed::notes(pool).await?,
            short_counters: order::short_counters(pool).await?,
            now: waybill_store::clock(pool).await?,
            schedules: SchedulesAndVersions::read(pool).await?,
        })
    }

    pub fn diagnoses(&self) -> Vec<Diagnosis> {
        self.with_snoozed().into_iter().map(|diagnosis| diagnosis.apart_from(&self.snoozes)).collect()
    }

    pub(crate) fn snoozed_by_wording(&self) -> Vec<Snoozed> {
        self.with_snoozed().iter().flat_map(|diagnosis| diagnosis.snoozed_by_wording(&self.snoozes)).collect()
    }

    fn with_snoozed(&self) -> Vec<Diagnosis> {
        [
            self.of_database(),
            storage::diagnoses(&self.hosts, self.now),
            self.of_jobs(),
            concerns::diagnoses(&self.concerns, &self.health.destinations),
            rows::notes(&self.row_notes),
            self.of_counters(),
            self.schedules.diagnoses(),
            self.of_outbox(),
            self.of_hosts(),
            self.of_credentials(),
        ]
        .concat()
    }

    /// The diagnoses as people get them. A long list of files or answers ends with a line that counts the rest.
    pub fn report(&self) -> Vec<Diagnosis> {
        let mut diagnoses = self.diagnoses();
        for one in diagnoses.iter_mut().filter(|one| concerns::lists_each(&one.check)) {
            let files = self
                .problems
                .counts
                .iter()
                .filter(|count| AttentionKind::of_delivery(count.state).as_ref() == Some(&one.check));
            let all = one.findings.len().max(files.map(|count| count.count as usize).sum());
            // Problems were limited when they were read.
            if one.check.treatment().source != Source::Problem {
                one.findings.truncate(MOST_FILES.into());
                one.items.truncate(MOST_FILES.into());
                one.snoozed.truncate(MOST_FILES.into());
            }
            if all > one.findings.len() {
                one.findings.push(format!("and {} more ({all} in total)", all - one.findings.len()));
            }
        }
        diagnoses
    }

    fn of_database(&self) -> Vec<Diagnosis> {
        vec![
            check(
                AttentionKind::Restore,
                self.health.held.then(|| "the database was restored or failed over".to_owned()),
                "Waybill is in recovery mode, so no job starts. Run `waybill database recover`.",
            ),
            check(
                AttentionKind::DatabaseSettings,
                self.health.unsafe_settings.iter().map(|name| format!("{name} is off")),
                "Without fsync and full_page_writes a power failure can erase deliveries; without autovacuum the queue slows down. Turn them on.",
            ),
        ]
    }

    fn of_jobs(&self) -> Vec<Diagnosis> {
        let each = |find: &dyn Fn(&DestinationHealth) -> Option<String>| -> Vec<Finding> {
            self.health
                .destinations
                .iter()
                .filter_map(|one| {
                    Some(Finding::measured(&format!("{} of {}", one.name, one.tenant), &find(one)?).at([one.id], ""))
                })
                .collect()
        };
        let blocked = self.concerns.iter().filter(|one| one.kind == AttentionKind::NeedsAttention);
        let blocked: HashMap<_, _> = blocked.map(|one| (one.destination, one.why.as_deref())).collect();
        let is_served = |one: &DestinationHealth| {
            self.hosts.iter().any(|host| host.runs(HostRole::Worker) && host.serves.contains(&one.id))
        };
        vec![
            check(
                AttentionKind::UnknownOutcomes,
                each(&|one| some(one.unknown, "waiting")),
                kinds::advice(&AttentionKind::UnknownOutcomes),
            ),
            check(
                AttentionKind::NeedsAttention,
                each(&|one| {
                    let why = blocked.get(&one.id)?.unwrap_or("no cause is recorded");
                    Some(format!(
                        "{}; waiting: {} queued",
                        crate::text::words::bounded(why.trim_end_matches('.'), 600),
                        one.queued
                    ))
                }),
                kinds::advice(&AttentionKind::NeedsAttention),
            ),
            check(
                AttentionKind::Unserved,
                each(&|one| some(one.queued, "queued").filter(|_| one.enabled && !is_served(one))),
                "No running worker has loaded the bundle for these destinations. See `waybill partner list` and \
                 `waybill host list`.",
            ),
            check(
                AttentionKind::OldestQueued,
                each(&|one| {
                    (one.enabled
                        && one.oldest_queued_seconds > QUEUED_TOO_LONG_SECONDS
                        && (one.paused || !one.has_windows))
                        .then(|| {
                            let why = self.long_waits.get(&one.id).map(|(_, wait)| format!(". {}", wait.sentence));
                            format!("{} minutes{}", one.oldest_queued_seconds / 60, why.unwrap_or_default())
                        })
                }),
                "A job has been due for over an hour. See `waybill job explain` for what it is waiting for.",
            ),
            check(
                AttentionKind::SweptOften,
                each(&|one| some(one.swept_often, "queued")),
                "Workers were notified of these jobs three times, but none received the notification. Check the \
                 broker and `waybill outbox list`.",
            ),
        ]
    }

    fn of_counters(&self) -> Vec<Diagnosis> {
        let finding = |one: &ShortCounter| {
            let period = one.counting.reset.map_or_default(|reset| format!(" this {}", reset.period()));
            let left = counted(one.remaining.unsigned_abs(), "number");
            let name = format!("{} of {}", one.destination_name, one.tenant);
            Finding::measured(&name, &format!("{left} left{period}, up to {}", one.limit)).at([one.destination], "")
        };
        vec![check(
            AttentionKind::SerialRunsOut,
            self.short_counters.iter().map(finding),
            "When no serial number is left, the next job fails and blocks later ones. Agree with the partner on \
             more digits in `{serial:N}`, a higher `last`, or a counter that restarts, as in `serial = { first = \
             1, last = 999 }` or `{ first = 1, reset = \"daily\" }`. Then retry any failed job.",
        )]
    }

    fn of_hosts(&self) -> Vec<Diagnosis> {
        let missing = [HostRole::Worker, HostRole::Upkeep]
            .into_iter()
            .filter(|role| !self.hosts.iter().any(|host| host.runs(*role)));
        let brokers: BTreeSet<_> = self.hosts.iter().filter_map(|host| host.report.broker.as_ref()).collect();
        let mut broker = self.each_host(|host| host.report.broker_unreachable.then(|| "cannot reach it".to_owned()));
        broker.extend((brokers.len() > 1).then(|| "some hosts use PostgreSQL and others NATS".to_owned()));
        vec![
            if self.health.is_read_only {
                check(
                    AttentionKind::Hosts,
                    ["no host can work, because the database is read-only".to_owned()],
                    "Cloud providers make a database read-only when its disk is full. Free up space, turn \
                     `default_transaction_read_only` off, and restart the hosts.",
                )
            } else {
                check(
                    AttentionKind::Hosts,
                    missing.map(|role| format!("no running host has the role {}", role.as_str())),
                    "Deliveries need both of the host roles worker and upkeep. Start `waybill serve`. If it is \
                     running, read its log: the database's disk may be full.",
                )
            },
            check(
                AttentionKind::Broker,
                broker,
                "Jobs wait, and none is lost. Check that NATS runs with JetStream (`-js`), and that all hosts have the same `[broker]`.",
            ),
            check(
                AttentionKind::Clock,
                self.measured_at_hosts(|host| {
                    Some(host.report.clock_ahead_seconds)
                        .filter(|ahead| ahead.abs() > CLOCK_TOLERANCE_SECONDS)
                        .map(|ahead| format!("its clock differs from the database's by {ahead:+.0} s"))
                }),
                "This host's clock differs from the database's, so bucket uploads, webhooks and sign-ins may fail. \
                 Run NTP on both machines.",
            ),
            check(
                AttentionKind::Disk,
                self.measured_at_hosts(|host| {
                    host.report.free_mib.filter(|free| *free < LEAST_FREE_MIB).map(|free| format!("{free} MiB free"))
                }),
                "Free up space in the data directory. Files are built there, so jobs wait while it is full.",
            ),
            self.of_bundles(),
            check(
                AttentionKind::Logins,
                self.each_host(|host| {
                    let logins = &host.report.refused_logins;
                    (!logins.is_empty()).then(|| format!("cannot log in to the database as {}", logins.join(", ")))
                }),
                "Work that needs these database roles is blocked. Make sure that the host has their current \
                 passwords. The database's error is in the host's log.",
            ),
            check(
                AttentionKind::Reload,
                self.each_host(|host| {
                    host.report.reload_refused.then(|| "did not reload its configuration".to_owned())
                }),
                "The host still uses its previous settings. Fix the error shown in its log, and reload again.",
            ),
            check(
                AttentionKind::NeedsRestart,
                self.each_host(|host| Some(host.report.needs_restart.join(", ")).filter(|keys| !keys.is_empty())),
                "These settings have changed, but a reload cannot apply them. Restart the host.",
            ),
        ]
    }

    fn of_credentials(&self) -> Vec<Diagnosis> {
        let expiries = || self.hosts.iter().flat_map(|host| &host.report.expiries);
        let ending = expiries().filter_map(|one| {
            let at = one.at.filter(|at| at.0 < self.now + EXPIRY_NOTICE)?;
            Some(format!("{} {} at {at}", one.what, if at.0 < self.now { "expired" } else { "expires" }))
        });
        let tokens = self.health.expiring_tokens.iter().map(|token| {
            let ends = if token.has_expired { "expired" } else { "expires" };
            format!("the token {} {} {ends} at {}", token.name, token_label(token.id), token.expires_at)
        });
        vec![
            check(
                AttentionKind::Expiry,
                ending.chain(tokens),
                "These credentials have expired, or will within 14 days. Renew them. A Waybill token stays listed \
                 until a new one with the same name is used, or you run `waybill token revoke ID`.",
            ),
            check(
                AttentionKind::Keys,
                expiries().filter_map(|one| Some(format!("{} cannot be used: {}", one.what, one.unusable.as_ref()?))),
                "An unusable key blocks the destination's jobs or, if it is a key for answers, the reading of \
                 answers. Fix the key, then run `waybill partner check`.",
            ),
            check(
                AttentionKind::SignsFinishedFiles,
                self.hosts.iter().flat_map(|host| host.report.signs_finished_files.clone()),
                "Anyone who can create jobs for these destinations can have any file signed with your key. To \
                 prevent that, set `files = false` under [destination.rules]. If you need uploads, limit tokens to \
                 their destinations, or set `approval = true`.",
            ),
            check(
                AttentionKind::ExpiryUnknown,
                expiries().filter(|one| one.at.is_none() && one.unusable.is_none()).map(|one| one.what.clone()),
                "The host cannot determine when these credentials expire.",
            ),
        ]
    }

    fn of_bundles(&self) -> Diagnosis {
        // A bundle may concern any number of destinations, so they are no part of the subject.
        let finding = |why: &String| {
            let unchanged = self.hosts.iter().filter_map(|host| host.report.refused_destinations.get(why));
            Finding { destinations: unchanged.flatten().copied().collect(), ..why.clone().into() }
        };
        check(
            AttentionKind::Bundles,
            self.hosts.iter().flat_map(|host| &host.report.refused_bundles).map(finding),
            "Fix what the finding names. Until then, hosts keep delivering with the version that they had loaded, \
             unless a finding says that jobs wait. For each host's refusals, see `waybill host list`.",
        )
    }

    fn measured_at_hosts(&self, find: impl Fn(&Host) -> Option<String>) -> Vec<Finding> {
        self.hosts.iter().filter_map(|host| Some(Finding::measured(&host.id, &find(host)?))).collect()
    }

    fn each_host(&self, find: impl Fn(&Host) -> Option<String>) -> Vec<String> {
        self.hosts.iter().filter_map(|host| Some(format!("{}: {}", host.id, find(host)?))).collect()
    }
}

async fn long_waits(
    pool: &Pool,
    health: &Health,
) -> Result<HashMap<Uuid, (WaitReason, waiting::Wait)>, OperationError> {
    let mut waits = HashMap::new();
    for destination in
        health.destinations.iter().filter(|one| one.enabled && one.oldest_queued_seconds > QUEUED_TOO_LONG_SECONDS)
    {
        let Some(oldest) = destination.oldest_queued_job else { continue };
        let Some(job) = waybill_store::find_job(pool, oldest).await? else { continue };
        waits.extend(waiting::waits_of(pool, &job).await?.into_iter().next().map(|first| (destination.id, first)));
    }
    Ok(waits)
}

fn some(count: u32, what: &str) -> Option<String> {
    (count > 0).then(|| format!("{count} {what}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use waybill_store::health::ChannelHealth;

    use super::*;

    /// An installation with one running host, which has sent this report.
    pub(super) fn examination(health: Health, report: &Value) -> Examination {
        let then = "1970-01-01T00:00:00Z";
        let host = json!({ "id": "a", "version": "", "roles": ["worker", "upkeep"], "serves": [], "running": true,
                           "started_at": then, "seen_at": then, "report": report });
        Examination {
            long_waits: HashMap::new(),
            row_notes: Vec::new(),
            health,
            concerns: Vec::new(),
            problems: Problems::default(),
            snoozes: Snoozes::default(),
            short_counters: Vec::new(),
            hosts: vec![serde_json::from_value(host).unwrap()],
            now: OffsetDateTime::UNIX_EPOCH,
            schedules: SchedulesAndVersions::default(),
        }
    }

    fn found(health: Health, report: &Value) -> Vec<String> {
        let diagnoses = examination(health, report).diagnoses();
        diagnoses.into_iter().filter(|one| !one.findings.is_empty()).map(|one| one.check.into()).collect()
    }

    #[test]
    fn the_doctor_has_one_check_for_each_kind() {
        let diagnoses = examination(Health::default(), &json!({})).diagnoses();
        let mut checks: Vec<_> = diagnoses.into_iter().map(|one| one.check).collect();
        checks.sort();
        assert_eq!(checks, AttentionKind::ALL);
    }

    #[test]
    fn ops_03_each_threshold_is_where_the_guide_says() {
        let at = |beyond: u32| {
            let destination =
                DestinationHealth { enabled: true, oldest_queued_seconds: 3600 + beyond, ..Default::default() };
            let channel = ChannelHealth {
                ready: 1,
                oldest_ready_seconds: 300 + beyond,
                oldest_unsent_seconds: 900 + beyond,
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
            [
                "oldest_queued",
                "undrained",
                "unsent_events",
                "expired_claims",
                "frequent_reclaims",
                "clock",
                "disk",
                "expiry"
            ]
        );
    }
}
