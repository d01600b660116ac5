//! A worker's side of the broker, which is the database unless NATS is given.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::Notify;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_store::{self as store, Pool, WakeupHint, WakeupHints};

use crate::nats::Nats;
use crate::wakeup::{BrokerError, Hold, Wakeup};

/// Receives wake-ups from the broker for one worker.
#[derive(Debug, Clone)]
pub struct Receiver {
    pool: Pool,
    worker: String,
    hold: Duration,
    nats: Option<Nats>,
}

impl Receiver {
    /// Creates a receiver on the worker's pool. A received wake-up is kept from other workers for `hold`, which must be
    /// long enough to evaluate the policy and claim the job.
    pub fn new(pool: Pool, worker: impl Into<String>, hold: Duration) -> Self {
        Self { pool, worker: worker.into(), hold, nats: None }
    }

    /// Uses NATS as the broker, if it is given.
    #[must_use]
    pub fn with_nats(self, nats: Option<Nats>) -> Self {
        Self { nats, ..self }
    }

    /// Receives the wake-ups that are ready for these destinations, without waiting. The highest priority comes first,
    /// and then the destinations take turns in the given order. If the future is dropped, the wake-ups that it took are
    /// delivered again when `hold` has passed.
    pub async fn receive(&self, served: &[Uuid], most: u32) -> Result<Vec<Wakeup>, BrokerError> {
        if let Some(nats) = &self.nats {
            return nats.receive(served, most as usize, self.hold).await;
        }
        let received = store::receive_wakeups(&self.pool, &self.worker, Uuid::new_v4(), served, most, self.hold)
            .await
            .map_err(|error| BrokerError::of("receive", error))?;
        let wakeups = received.into_iter().map(|row| Wakeup {
            message: row.message,
            job: row.job,
            destination: row.destination,
            deliveries: row.deliveries,
            hold: Hold::Row(row.token),
        });
        Ok(wakeups.collect())
    }

    /// Removes a wake-up from the broker. Returns false if this worker no longer held it, which needs no action.
    pub async fn settle(&self, wakeup: &Wakeup) -> Result<bool, BrokerError> {
        self.answer(wakeup, None).await
    }

    /// Has a wake-up delivered again after a delay, to any worker. Returns false if this worker no longer held it.
    pub async fn hand_back(&self, wakeup: &Wakeup, delay: Duration) -> Result<bool, BrokerError> {
        self.answer(wakeup, Some(delay)).await
    }

    async fn answer(&self, wakeup: &Wakeup, delay: Option<Duration>) -> Result<bool, BrokerError> {
        match (&wakeup.hold, &self.nats, delay) {
            (Hold::Row(token), _, None) => store::settle_wakeup(&self.pool, wakeup.message, *token)
                .await
                .map_err(|error| BrokerError::of("settle", error)),
            (Hold::Row(token), _, Some(delay)) => store::hand_back_wakeup(&self.pool, wakeup.message, *token, delay)
                .await
                .map_err(|error| BrokerError::of("hand_back", error)),
            (Hold::Reply(reply), Some(nats), _) => nats.answer(reply, delay).await,
            (Hold::Reply(_), None, _) => Ok(false),
        }
    }

    /// Turns the receiver into one that waits for wake-ups. Unless the broker notifies it earlier (a "hint"), it polls
    /// every `poll`, which also bounds how late a delayed wake-up is received.
    pub fn subscribe(self, poll: Duration) -> Subscription {
        let again = self.nats.as_ref().map_or_default(Nats::hinted);
        Subscription { receiver: self, poll, hints: None, again, last_received: BTreeMap::new() }
    }
}

/// A receiver that waits for hints between its polls.
pub struct Subscription {
    receiver: Receiver,
    poll: Duration,
    hints: Option<WakeupHints>,
    again: Arc<Notify>,
    /// When each destination last had a wake-up. The one that waited longest is next, so that a backlog delays no
    /// other.
    last_received: BTreeMap<Uuid, Instant>,
}

impl Subscription {
    /// Returns a signal that makes the subscription poll at once. Notify it when the host serves more destinations.
    pub fn again(&self) -> Arc<Notify> {
        Arc::clone(&self.again)
    }

    /// Waits until wake-ups are ready for the `served` destinations, which are read again before each poll.
    ///
    /// It listens before it polls, so that nothing published in between has to wait for the next poll. The future may
    /// be dropped, like that of [`Receiver::receive`].
    pub async fn next(&mut self, served: impl Fn() -> Vec<Uuid>, most: u32) -> Result<Vec<Wakeup>, BrokerError> {
        // The first pause varies. Otherwise hosts would poll in a fixed order, and a host that keeps handing a wake-up
        // back could get it nearly every time.
        let mut pause = self.poll.mul_f64(rand::random_range(0.1..=1.0));
        loop {
            self.listen().await;
            let mut served = served();
            served.sort_by_cached_key(|destination| self.last_received.get(destination).copied());
            // A listener does not notice that its connection went silent, so it is replaced after a failure.
            let received = self.receiver.receive(&served, most).await.inspect_err(|_| self.hints = None)?;
            if !received.is_empty() {
                let now = Instant::now();
                self.last_received.extend(received.iter().map(|wakeup| (wakeup.destination, now)));
                return Ok(received);
            }
            let again = self.again();
            tokio::select! {
                () = self.hint(&served) => {}
                () = again.notified() => {}
                () = tokio::time::sleep(pause) => pause = self.poll,
            }
        }
    }

    async fn listen(&mut self) {
        if self.hints.is_none() && self.receiver.nats.is_none() {
            match store::listen_wakeups(&self.receiver.pool).await {
                Ok(hints) => self.hints = Some(hints),
                Err(error) => tracing::debug!(%error, "not listening for job notifications; polling for them"),
            }
        }
        // Pending hints are dropped, because the poll that follows finds their wake-ups.
        while let Some(hints) = &mut self.hints {
            match hints.wait().now_or_never() {
                Some(Ok(_)) => {}
                Some(Err(_)) => self.hints = None,
                None => break,
            }
        }
    }

    /// Returns when a poll may find something. Without a listener it never returns.
    async fn hint(&mut self, served: &[Uuid]) {
        loop {
            let Some(hints) = &mut self.hints else { return std::future::pending().await };
            match hints.wait().await {
                Ok(WakeupHint::For(destination)) if !served.contains(&destination) => {}
                Ok(WakeupHint::For(_) | WakeupHint::Missed) => return,
                Err(error) => {
                    tracing::debug!(%error, "no longer listening for job notifications; polling for them");
                    self.hints = None;
                }
            }
        }
    }
}
