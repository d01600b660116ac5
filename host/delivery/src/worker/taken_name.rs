//! For a job that waits for a reused file name, checks whether the partner has collected our previous file.
//!
//! This comes before the claim, so that a long wait builds no file, reads none back, and adds nothing to the job's
//! history.

use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;
use waybill_plugin::Destination;
use waybill_rules::ids::{DestinationId, JobId};
use waybill_rules::job::facts::Found;
use waybill_store::{self as store, PolicyFacts, SessionSlot};
use waybill_telemetry::log::error_chain;

use super::{RETRY_PROBE_AFTER, WakeupHandler};

/// How long to wait for a session slot. The host that delivered the previous file frees its idle slot once it sees that
/// somebody is waiting.
const IDLE_SLOT_WITHIN: Duration = Duration::from_secs(1);

impl WakeupHandler {
    /// Returns how long the wake-up is handed back, or `None` if the job should be claimed. Only its attempt decides
    /// whether the name is free.
    pub(super) async fn wait_for_name(
        &self,
        job: Uuid,
        read: &PolicyFacts,
        destination: &Destination,
    ) -> Option<Duration> {
        let wait = read.conditions.name_wait.as_ref()?;
        let file = wait.file.as_ref().filter(|file| file.version == destination.version().digest)?;
        self.limited_sessions.end_idle(destination.id).await;
        let slot = match SessionSlot::wait(&self.pool, destination.id, IDLE_SLOT_WITHIN).await {
            Ok(Some(slot)) => read.sessions_limited.then_some(slot),
            Ok(None) => return Some(RETRY_PROBE_AFTER),
            Err(error) => {
                tracing::warn!(destination = %destination.id, error = error_chain(&error), "could not ask for a session");
                return Some(RETRY_PROBE_AFTER);
            }
        };
        let found = self.shutdown.run_until_cancelled(self.observe(job, destination, &file.name)).await.flatten();
        self.release_session(destination.id, slot).await;
        let Some(found) = found else { return Some(RETRY_PROBE_AFTER) };
        if !file.is_still_there(&found) {
            return None;
        }
        if read.pause.is_some() {
            self.health.mark_reachable(destination.id).await;
        }
        let delay = self.retries.name_check_delay(wait.checks.saturating_add(1));
        if let Err(error) = store::name_waits::prolong(&self.pool, job, delay).await {
            tracing::warn!(%job, error = error_chain(&error), "could not record that our previous file is still at the partner");
            return Some(delay);
        }
        // Policy now defers the job until the next check, or until its `not_after` if that comes first.
        Some(Duration::ZERO)
    }

    /// Returns `None` if the server gave no reply. The destination is then unreachable, or needs attention.
    async fn observe(&self, job: Uuid, destination: &Destination, name: &str) -> Option<Found> {
        let (sessions, began) = (&self.resources.sessions, Instant::now());
        let why = match sessions.checkout(destination.id, &destination.account()).await {
            Ok(session) => {
                let found = session.observe(name, 0).await.found;
                sessions.give_back(destination.id, session).await;
                let Found::Unknown { why } = found else { return Some(found) };
                why
            }
            Err(error) => {
                if error.needs_attention()
                    && !self.health.met_session_limit(DestinationId(destination.id), JobId(job), began, &error).await
                {
                    self.health.mark_needs_attention(destination.id, &error.to_string()).await;
                    return None;
                }
                error.to_string()
            }
        };
        tracing::info!(destination = %destination.id, why, "the destination cannot be reached; its jobs wait");
        self.health.mark_unreachable(DestinationId(destination.id), JobId(job)).await;
        None
    }
}
