//! A worker's side of the broker, which is the database unless NATS is given.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::Notify;
use tokio::time::Instant;
use uuid::Uuid;
use waybill_store::{self as store, Pool, WakeupHint, WakeupHints};

use crate::nats::Nats;
use crate::wakeup::{BrokerError, Hold, Wakeup};

/// A worker's side.
#[derive(Debug, Clone)]
pub struct Receiver {
    pool: Pool,
    worker: String,
    hold: Duration,
    nats: Option<Nats>,
}

impl Receiver {
    /// Over the worker's pool. `hold`: how long a received wake-up is kept from others; policy and claim must fit in it.
    pub fn new(pool: Pool, worker: impl Into<String>, hold: Duration) -> Self {
        Self { pool, worker: worker.into(), hold, nats: None }
    }

    /// Uses NATS as the broker, if it is given.
    #[must_use]
    pub fn with_nats(self, nats: Option<Nats>) -> Self {
        Self { nats, ..self }
    }

    /// Receives what is ready for these destinations, without waiting: the highest priority first, and then one of each in this
    /// order. If the future is dropped, what it had taken comes again when the hold ends.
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

    /// Ends a wake-up. False: it was no longer ours, which needs nothing done.
    pub async fn settle(&self, wakeup: &Wakeup) -> Result<bool, BrokerError> {
        self.answer(wakeup, None).await
    }

    /// Lets a wake-up come again after a delay, to whoever serves it then. False: it was no longer ours.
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

    /// Receives and waits. `poll`: how often it looks without a hint, which also bounds how late a delayed wake-up is.
    pub fn subscribe(self, poll: Duration) -> Subscription {
        let again = self.nats.as_ref().map(Nats::hinted).unwrap_or_default();
        Subscription { receiver: self, poll, hints: None, again, last_received: HashMap::new() }
    }
}

/// A receiver that waits for hints between its looks.
pub struct Subscription {
    receiver: Receiver,
    poll: Duration,
    hints: Option<WakeupHints>,
    again: Arc<Notify>,
    /// By destination: whoever waited longest is next, so that a long backlog of one keeps no other waiting.
    last_received: HashMap<Uuid, Instant>,
}

impl Subscription {
    /// For who knows that more is served now than at the last look: notified, it looks again at once.
    pub fn again(&self) -> Arc<Notify> {
        Arc::clone(&self.again)
    }

    /// Waits until something is ready for what is served. It listens before it looks, so that nothing published in
    /// between waits for the next poll. What is served is asked before each look. May be dropped, as
    /// [`Receiver::receive`] may.
    pub async fn next(&mut self, served: impl Fn() -> Vec<Uuid>, most: u32) -> Result<Vec<Wakeup>, BrokerError> {
        loop {
            self.listen().await;
            let mut served = served();
            served.sort_by_key(|destination| self.last_received.get(destination).copied());
            // Whoever listens on a line that went silent hears nothing of it: after a failure it listens anew.
            let received = self.receiver.receive(&served, most).await.inspect_err(|_| self.hints = None)?;
            if !received.is_empty() {
                let now = Instant::now();
                self.last_received.extend(received.iter().map(|wakeup| (wakeup.destination, now)));
                return Ok(received);
            }
            let (again, poll) = (self.again(), self.poll);
            tokio::select! {
                () = self.hint(&served) => {}
                () = again.notified() => {}
                () = tokio::time::sleep(poll) => {}
            }
        }
    }

    async fn listen(&mut self) {
        if self.hints.is_none() && self.receiver.nats.is_none() {
            match store::listen_wakeups(&self.receiver.pool).await {
                Ok(hints) => self.hints = Some(hints),
                Err(error) => tracing::debug!(%error, "not listening for wake-ups; polling for them"),
            }
        }
        // What was hinted so far, the look that follows will find.
        while let Some(hints) = &mut self.hints {
            match hints.wait().now_or_never() {
                Some(Ok(_)) => {}
                Some(Err(_)) => self.hints = None,
                None => break,
            }
        }
    }

    /// Returns when a look may find something; never, if nobody listens.
    async fn hint(&mut self, served: &[Uuid]) {
        loop {
            let Some(hints) = &mut self.hints else { return std::future::pending().await };
            match hints.wait().await {
                Ok(WakeupHint::For(destination)) if !served.contains(&destination) => {}
                Ok(WakeupHint::For(_) | WakeupHint::Missed) => return,
                Err(error) => {
                    tracing::debug!(%error, "no longer listening for wake-ups; polling for them");
                    self.hints = None;
                }
            }
        }
    }
}
