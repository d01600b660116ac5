//! Keeps a session open for the next job at a destination that limits its sessions.
//!
//! Each session there needs a slot, which the database hands out among all hosts. A session never outlives its slot.
//! Both end after a moment without a job, and as soon as a check of the partner's server or a fetch of answers waits
//! for a slot.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;
use waybill_remote::SessionCache;
use waybill_rules::ids::{AttemptId, DestinationId};
use waybill_store::SessionSlot;

use crate::fair_share::FairShare;

/// How long an idle session is kept. A job that another host has received waits at most this long for its slot.
const KEPT_FOR: Duration = Duration::from_secs(2);
const ASK_EVERY: Duration = Duration::from_millis(250);
/// If the host dies, an idle slot is free after this time.
const IDLE_LEASE: Duration = Duration::from_secs(5);

/// This host's idle sessions at such destinations, with their slots. Clones share their state.
#[derive(Clone)]
pub(crate) struct LimitedSessions {
    sessions: SessionCache,
    fair_share: Arc<FairShare>,
    shutdown: CancellationToken,
    idle: Arc<Mutex<HashMap<Uuid, Vec<SharedSlot>>>>,
    watchers: TaskTracker,
}

/// Whoever takes the slot out of this must pass it on, or close the session and give it back.
type SharedSlot = Arc<tokio::sync::Mutex<Option<IdleSlot>>>;

pub(crate) struct IdleSlot {
    pub slot: SessionSlot,
    pub since: Instant,
}

impl LimitedSessions {
    pub fn new(
        sessions: SessionCache,
        fair_share: Arc<FairShare>,
        shutdown: CancellationToken,
        watchers: TaskTracker,
    ) -> Self {
        Self { sessions, fair_share, shutdown, idle: Arc::default(), watchers }
    }

    /// Keeps the slot of a session that no job uses, unless somebody else needs it.
    pub async fn keep(&self, destination: Uuid, mut idle: IdleSlot) {
        if !self.may_stay(&mut idle).await {
            return self.end(destination, idle.slot).await;
        }
        let shared = Arc::new(tokio::sync::Mutex::new(Some(idle)));
        self.idle().entry(destination).or_default().push(Arc::clone(&shared));
        self.fair_share.mark_free(destination);
        self.watchers.spawn(self.clone().watch(destination, shared));
    }

    /// Gives an idle slot to an attempt that is about to claim its job.
    pub async fn pass_to(
        &self,
        DestinationId(destination): DestinationId,
        AttemptId(attempt): AttemptId,
        lease: Duration,
    ) -> Option<IdleSlot> {
        let mut idle = self.take(destination).await?;
        if idle.slot.pass_to(attempt, lease).await {
            return Some(idle);
        }
        self.end(destination, idle.slot).await;
        None
    }

    /// Ends the idle sessions at a destination, before this host queues for a slot there.
    pub async fn end_idle(&self, destination: Uuid) {
        while let Some(idle) = self.take(destination).await {
            self.end(destination, idle.slot).await;
        }
    }

    /// Closes the session and frees its slot, which another host may need next.
    pub async fn end(&self, destination: Uuid, slot: SessionSlot) {
        self.sessions.close_destination(destination).await;
        slot.release().await;
        self.fair_share.mark_free(destination);
    }

    async fn take(&self, destination: Uuid) -> Option<IdleSlot> {
        loop {
            let shared = self.idle().get_mut(&destination)?.pop()?;
            if let Some(idle) = shared.lock().await.take() {
                return Some(idle);
            }
        }
    }

    async fn watch(self, destination: Uuid, shared: SharedSlot) {
        loop {
            self.shutdown.run_until_cancelled(tokio::time::sleep(ASK_EVERY)).await;
            let mut place = shared.lock().await;
            let Some(mut idle) = place.take() else { return };
            if !self.may_stay(&mut idle).await {
                // The lock is held meanwhile, so that a claim waits for the slot instead of being refused.
                self.end(destination, idle.slot).await;
                self.idle().entry(destination).or_default().retain(|other| !Arc::ptr_eq(other, &shared));
                return;
            }
            *place = Some(idle);
        }
    }

    async fn may_stay(&self, idle: &mut IdleSlot) -> bool {
        !self.shutdown.is_cancelled() && idle.since.elapsed() < KEPT_FOR && idle.slot.keep_idle(IDLE_LEASE).await
    }

    fn idle(&self) -> MutexGuard<'_, HashMap<Uuid, Vec<SharedSlot>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
