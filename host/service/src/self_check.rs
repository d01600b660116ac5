//! Reports the failures that the watcher cannot report, because the watcher needs the database.
//!
//! A host that cannot use its database sends a message directly to its channels of mail and chat. A host that is dead,
//! or whose messages fail, cannot notify anybody. So it calls `heartbeat_url` only while everything works, and an
//! external monitor raises the alarm when the calls stop. Hosts cannot coordinate without the database, so each one
//! reports separately.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use waybill_operations::doctor::DATABASE_DISK_ADVICE;
use waybill_store::hosts::{self, HostRole};
use waybill_store::{Pool, StoreError, health};
use waybill_telemetry::log::error_chain;
use waybill_web::notify::{Channel, HeartbeatUrl};

use crate::tables::Watcher;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// A channel counts as broken once a message has waited this long in it, even if no try has failed.
const UNSENT_TOO_LONG_SECONDS: u32 = 900;

pub(crate) struct SelfCheck {
    pub host: String,
    pub settings: Watcher,
    /// The pools of the two database roles without which no message is sent.
    pub recovery: Pool,
    pub dispatcher: Pool,
    /// The failure counters of the watcher's duties.
    pub failed_runs: [FailedRuns; 2],
    pub channels: watch::Receiver<Vec<Arc<Channel>>>,
    pub heartbeat_url: Option<HeartbeatUrl>,
}

/// How many runs of a duty have failed in a row. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct FailedRuns(Arc<AtomicU32>);

impl FailedRuns {
    pub async fn count<E>(&self, run: impl Future<Output = Result<(), E>>) -> Result<(), E> {
        let result = run.await;
        let before = self.0.load(Ordering::Relaxed);
        self.0.store(if result.is_ok() { 0 } else { before.saturating_add(1) }, Ordering::Relaxed);
        result
    }
}

impl SelfCheck {
    /// Repeats the self-check. It never returns.
    pub async fn run(self) {
        let seconds = |count: u32| Duration::from_secs(count.into());
        let (mut was_usable, mut changed_at, mut next_call) = (true, Instant::now(), Instant::now());
        let mut warned = BTreeSet::new();
        loop {
            tokio::time::sleep(seconds(self.settings.every_seconds)).await;
            if self.heartbeat_url.is_none() && self.channels.borrow().is_empty() {
                continue;
            }
            let outage = tokio::time::timeout(ANSWER_WITHIN, self.outage()).await;
            let outage = outage.unwrap_or_else(|_| Some("The database does not answer.".to_owned()));
            if outage.is_none() != was_usable {
                (was_usable, changed_at) = (outage.is_none(), Instant::now());
            }
            if changed_at.elapsed() >= seconds(self.settings.quiet_seconds) {
                self.tell(outage.as_deref(), &mut warned).await;
            }
            if let Some(url) = self.heartbeat_url.as_ref().filter(|_| was_usable && next_call <= Instant::now()) {
                next_call = Instant::now() + seconds(self.settings.checks_every_seconds);
                if let Some(why) = self.obstacle().await.unwrap_or_else(|error| Some(error_chain(&error))) {
                    tracing::warn!(why, "heartbeat_url is not called");
                } else if let Err(why) = url.call().await {
                    tracing::warn!(why, "the call of heartbeat_url failed");
                }
            }
        }
    }

    /// Says why the host cannot use its database.
    async fn outage(&self) -> Option<String> {
        for pool in [&self.recovery, &self.dispatcher] {
            let login = pool.role().login();
            match health::is_read_only(pool).await {
                Ok(false) => {}
                Ok(true) => return Some("The database is read-only.".to_owned()),
                Err(_) if pool.is_locked_out().await => {
                    return Some(format!("The database refuses the login {login}."));
                }
                Err(_) => {
                    return Some(
                        "The database cannot be reached. Check that it runs, and that its disk has room.".to_owned(),
                    );
                }
            }
        }
        if self.is_disk_full().await {
            return Some(format!("The database's disk is full. {DATABASE_DISK_ADVICE}"));
        }
        // A single failed run does not count. It is not repeated at once, and would make a short outage look long.
        let keeps_failing = self.failed_runs.iter().any(|runs| runs.0.load(Ordering::Relaxed) > 1);
        keeps_failing.then(|| "The database queries that detect failed deliveries keep failing.".to_owned())
    }

    /// True if the database has recently refused a statement because its disk is full. Other hosts' reports count too,
    /// because the affected host may have no channels.
    async fn is_disk_full(&self) -> bool {
        waybill_store::since_disk_was_full().is_some_and(|since| since < self.settings.disk_full_for())
            || hosts::list(&self.recovery)
                .await
                .is_ok_and(|hosts| hosts.iter().any(|host| host.running && host.report.database_full))
    }

    /// Announces an outage or its end. `warned` holds the channels that were told of an outage, and not yet of its end.
    async fn tell(&self, outage: Option<&str>, warned: &mut BTreeSet<String>) {
        const TITLE: &str = "A host cannot use its database";
        const MEANING: &str = "Until this is fixed, files may not be sent, and this host cannot report other failures.";
        let (channels, host) =
            (self.channels.borrow().clone(), format!("The host is {}. See its log for details.", self.host));
        for channel in channels {
            let name = channel.name();
            let told = match (outage, warned.contains(name)) {
                (Some(why), false) => {
                    channel.tell(TITLE, &[why, MEANING, &host]).await.map(|()| warned.insert(name.to_owned()))
                }
                (None, true) => channel
                    .tell("Resolved: A host can use its database again", &[&host])
                    .await
                    .map(|()| warned.remove(name)),
                (Some(_), true) | (None, false) => continue,
            };
            if let Err(why) = told {
                tracing::warn!(channel = name, why, "a message about the database was not sent; trying again");
            }
        }
    }

    /// Says why the installation cannot work or notify, although this host can use the database.
    async fn obstacle(&self) -> Result<Option<String>, StoreError> {
        let (health, hosts) = (health::read(&self.recovery).await?, hosts::list(&self.recovery).await?);
        // Only channels that report problems count, because one that is limited to approvals reports no failure. A host
        // without channels relies on those of other hosts.
        let own = self.channels.borrow().clone();
        let counts = |name: &str| own.is_empty() || own.iter().any(|channel| channel.name() == name);
        let mut channels =
            health.channels.iter().filter(|one| one.name.strip_prefix("notify:").is_some_and(counts)).peekable();
        let is_mute = channels.peek().is_some()
            && channels.all(|one| one.retrying + one.dead > 0 || one.oldest_unsent_seconds > UNSENT_TOO_LONG_SECONDS);
        let has_worker = hosts.iter().any(|host| {
            host.runs(HostRole::Worker) && host.report.refused_logins.is_empty() && !host.report.broker_unreachable
        });
        let obstacles = [
            (health.held, "all jobs are paused in recovery mode"),
            (!has_worker, "no host with the role worker is able to run jobs"),
            (is_mute, "every channel has messages that it could not send; see `waybill doctor`"),
        ];
        Ok(obstacles.into_iter().find_map(|(applies, why)| applies.then(|| why.to_owned())))
    }
}
