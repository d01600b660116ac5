//! Runs an outbox drain, the task that sends pending entries, for each webhook and each channel of mail or chat. A
//! reload replaces the drains.
//!
//! Entries wait in the database under their channel's name, so a new drain goes on where the old one ended. The old one
//! first finishes the page that it is sending.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::sync::{Mutex, Notify, mpsc, watch};
use tokio::task::{JoinError, JoinSet};
use tokio_util::sync::CancellationToken;
use waybill_outbox::{Drain, DrainPolicy};
use waybill_store::Pool;
use waybill_store::events::{self, Subscription};
use waybill_telemetry::log::error_chain;
use waybill_upkeep::{Duties, run_periodically};
use waybill_web::links::ConsoleAddress;
use waybill_web::notify::Topic;
use waybill_web::{notify, webhooks};

use crate::config::Config;

/// What all drains of a host share.
pub(crate) struct DrainParts {
    /// The dispatcher's pool.
    pub pool: Pool,
    pub owner: String,
    pub policy: DrainPolicy,
    pub console: ConsoleAddress,
    pub stop: CancellationToken,
}

pub(crate) struct Channels {
    parts: DrainParts,
    /// The active channels of mail and chat that get messages about problems.
    pub direct: watch::Sender<Vec<Arc<notify::Channel>>>,
    /// Takes each new drain with the name of its duty.
    starter: mpsc::UnboundedSender<(&'static str, Drain)>,
    /// The subscriptions of the running drains.
    subscriptions: Vec<Subscription>,
    /// The database did not confirm the last write of subscriptions, so it may hold different ones.
    is_unconfirmed: bool,
    /// Ends the drains that run.
    retire: CancellationToken,
}

/// Drains that are ready to run. Dropping them has no effect.
pub(crate) struct PreparedChannels {
    drains: Vec<Drain>,
    direct: Vec<Arc<notify::Channel>>,
    subscriptions: Vec<Subscription>,
    retire: CancellationToken,
}

impl Channels {
    /// Adds the duty that runs the drains. There are none before [`Self::replace`].
    pub fn new(parts: DrainParts, every: Duration, duties: &mut Duties) -> Self {
        let (starter, started) = mpsc::unbounded_channel();
        duties.add(run_drains(started, every, parts.stop.clone()));
        Self {
            parts,
            direct: watch::Sender::default(),
            starter,
            subscriptions: Vec::new(),
            is_unconfirmed: false,
            retire: CancellationToken::new(),
        }
    }

    /// Checks the channels' settings, and reads their secrets.
    pub fn prepare(&self, config: &Config) -> anyhow::Result<PreparedChannels> {
        let DrainParts { pool, owner, policy, console, stop } = &self.parts;
        let (mut drains, mut subscriptions, retire) = (Vec::new(), Vec::new(), stop.child_token());
        for one in &config.webhook {
            drains
                .push(webhooks::drain(one, pool.clone(), owner, *policy, console.clone(), retire.clone())?.checked()?);
            let (name, types) = (one.name.clone(), one.events.clone());
            subscriptions.push(Subscription {
                kind: "webhook",
                name,
                types,
                tenant: one.tenant,
                recipients: Vec::new(),
            });
        }
        let mut direct = Vec::new();
        for one in &config.notify {
            let channel = Arc::new(notify::Channel::new(one, console.clone())?);
            direct.extend(one.gets(Topic::Problems).then(|| Arc::clone(&channel)));
            drains.push(channel.drain(pool.clone(), owner, *policy, retire.clone()).checked()?);
            subscriptions.push(Subscription {
                kind: "notify",
                name: one.name.clone(),
                types: one.message_types(),
                tenant: None,
                recipients: one.to.clone(),
            });
        }
        for (topic, what) in [(Topic::Problems, "problems"), (Topic::Approvals, "requests for approval")] {
            if config.notify.iter().any(|one| one.enabled) && !config.notify.iter().any(|one| one.gets(topic)) {
                tracing::warn!("no notification channel on this host receives {what}; check `only` under [[notify]]");
            }
        }
        Ok(PreparedChannels { drains, direct, subscriptions, retire })
    }

    /// Activates the prepared channels. After an error, the earlier drains go on.
    pub async fn replace(&mut self, by: PreparedChannels) -> anyhow::Result<()> {
        let PreparedChannels { drains, direct, subscriptions, retire } = by;
        self.refuse_stranding(&subscriptions).await?;
        self.subscribe(&subscriptions).await?;
        std::mem::replace(&mut self.retire, retire).cancel();
        for (subscription, drain) in subscriptions.iter().zip(drains) {
            // Nobody receives it once the host stops, and then there is nothing to start.
            drop(self.starter.send((subscription.kind, drain)));
        }
        self.subscriptions = subscriptions;
        self.direct.send_replace(direct);
        Ok(())
    }

    /// Refuses to remove a channel that still gets or has events. Its subscription stays in the database, because other
    /// hosts may have the channel. Without a drain, its events would pile up unsent.
    async fn refuse_stranding(&self, new: &[Subscription]) -> anyhow::Result<()> {
        let kept: Vec<_> = new.iter().map(Subscription::channel).collect();
        let removed: Vec<_> =
            self.subscriptions.iter().map(Subscription::channel).filter(|old| !kept.contains(old)).collect();
        if removed.is_empty() {
            return Ok(());
        }
        let in_use = events::channels_in_use(&self.parts.pool, &removed)
            .await
            .context("a channel was removed, but the database could not be checked for its unsent events")?;
        if !in_use.is_empty() {
            bail!(
                "without {}, events would never be sent; put it back with `events = []` (a webhook) or \
                 `enabled = false` (mail or chat), reload all hosts that have it, and remove it once its pending \
                 events are sent",
                in_use.join(" and ")
            );
        }
        Ok(())
    }

    /// Saves the subscriptions. Unchanged ones are written too, as at a start, because a restore may have lost them. A
    /// failure to write those is only logged, so that the log's filter or a secret can be changed during a database
    /// outage.
    async fn subscribe(&mut self, new: &[Subscription]) -> anyhow::Result<()> {
        if new.is_empty() {
            return Ok(());
        }
        let is_needed = self.is_unconfirmed || self.subscriptions != new;
        match events::subscribe(&self.parts.pool, new).await {
            Ok(()) => self.is_unconfirmed = false,
            Err(error) if is_needed => {
                self.is_unconfirmed = true;
                return Err(error).context(
                    "the database may or may not have recorded which events each channel gets; try again once it answers",
                );
            }
            Err(error) => tracing::warn!(
                error = error_chain(&error),
                "the channels' subscriptions are unchanged, but could not be saved to the database again"
            ),
        }
        Ok(())
    }
}

/// Runs each drain until its own stop. Drains of one channel take turns, so that no entry is sent by two at once.
async fn run_drains(
    mut started: mpsc::UnboundedReceiver<(&'static str, Drain)>,
    every: Duration,
    stop: CancellationToken,
) {
    let (mut running, mut turns) = (JoinSet::new(), HashMap::<String, Arc<Mutex<()>>>::new());
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            Some((duty, drain)) = started.recv() => {
                let turn = Arc::clone(turns.entry(drain.channel.clone()).or_default());
                running.spawn(async move {
                    let _turn = turn.lock().await;
                    run_periodically(duty, every, &drain.stop, &Notify::new(), || drain.run_once()).await;
                });
            }
            Some(ended) = running.join_next() => {
                // A host must not go on without one of its duties.
                if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
                    std::panic::resume_unwind(panic);
                }
            }
        }
    }
    running.join_all().await;
}
