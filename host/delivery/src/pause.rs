//! What a failed connection means for the destination, to its partner or to its tenant's database: it is paused, or waits for a
//! person.
//!
//! An unreachable endpoint pauses its destination with a growing delay, and one job at a time probes it; a key or a
//! credential that is refused, or is not there, needs a person. Policy reads both. What cannot be recorded here is only logged: the job
//! itself was handed back with a wake-up of its own.

use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;
use waybill_remote::ConnectError;
use waybill_store::{self as store, Pool};
use waybill_telemetry::log::error_chain;

/// Writes the pauses of destinations.
#[derive(Clone)]
pub struct Pauses {
    pool: Pool,
    worker: String,
    session_idle: Duration,
}

impl Pauses {
    pub fn new(pool: Pool, worker: String, session_idle: Duration) -> Self {
        Self { pool, worker, session_idle }
    }

    /// True if a login, tried after `began`, was refused while another of our sessions had that account.
    pub async fn was_crowded_out(&self, destination: Uuid, job: Uuid, began: Instant, error: &ConnectError) -> bool {
        if !matches!(error, ConnectError::Credential { .. }) {
            return false;
        }
        let login =
            store::RefusedLogin { destination, attempt: Some((job, &self.worker)), began, idle: self.session_idle };
        store::blame_other_session(&self.pool, &login).await.unwrap_or_else(|error| {
            tracing::warn!(%destination, error = error_chain(&error), "could not ask for our other sessions");
            false
        })
    }

    /// A person must mend it.
    pub async fn needs_attention(&self, destination: Uuid, why: &str) {
        tracing::error!(%destination, why, "the destination needs attention; its jobs wait until someone fixes and resumes it");
        if let Err(error) = store::mark_attention(&self.pool, destination, why).await {
            tracing::warn!(%destination, error = error_chain(&error), "could not record that the destination needs attention");
        }
    }

    /// It did not answer.
    pub async fn unreachable(&self, destination: Uuid, job: Uuid) {
        if let Err(error) = store::pause_destination(&self.pool, destination, job).await {
            tracing::warn!(%destination, error = error_chain(&error), "could not record the destination's pause");
        }
    }

    /// It answered.
    pub async fn reached(&self, destination: Uuid) {
        if let Err(error) = store::clear_pause(&self.pool, destination).await {
            tracing::warn!(%destination, error = error_chain(&error), "could not record the end of the destination's pause");
        }
    }
}
