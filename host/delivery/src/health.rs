//! Records that a destination is unreachable, needs attention, or is ready again. Policy reads that state.
//!
//! An unreachable destination is probed by one job at a time, after a growing delay. A refused or missing key or
//! password needs a person. A failure to record any of this is only logged, because the job has its own wake-up.

use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;
use waybill_remote::{Account, ConnectError};
use waybill_rules::ids::{DestinationId, JobId};
use waybill_store::{self as store, Pool};
use waybill_telemetry::log::error_chain;

#[derive(Clone)]
pub struct DestinationHealth {
    pool: Pool,
    worker: String,
    session_idle: Duration,
}

impl DestinationHealth {
    pub fn new(pool: Pool, worker: String, session_idle: Duration) -> Self {
        Self { pool, worker, session_idle }
    }

    /// Returns true if a login that was tried after `began` was refused while another of our sessions used the account.
    /// The credentials may then be correct.
    pub async fn met_session_limit(
        &self,
        DestinationId(destination): DestinationId,
        JobId(job): JobId,
        began: Instant,
        error: &ConnectError,
    ) -> bool {
        if !matches!(error, ConnectError::Credential { .. }) {
            return false;
        }
        let login =
            store::RefusedLogin { destination, attempt: Some((job, &self.worker)), began, idle: self.session_idle };
        store::detect_session_limit(&self.pool, &login).await.unwrap_or_else(|error| {
            tracing::warn!(%destination, error = error_chain(&error),
                "could not check for other open sessions with this account");
            false
        })
    }

    pub async fn mark_needs_attention(&self, destination: Uuid, why: &str) {
        tracing::error!(%destination, why, "the destination needs attention; its jobs wait until someone fixes and resumes it");
        if let Err(error) =
            store::mark_attention(&self.pool, destination, &waybill_telemetry::masking::masked(why)).await
        {
            tracing::warn!(%destination, error = error_chain(&error), "could not record that the destination needs attention");
        }
    }

    pub async fn mark_unreachable(&self, DestinationId(destination): DestinationId, job: JobId) {
        if let Err(error) = store::pause_destination(&self.pool, DestinationId(destination), job).await {
            tracing::warn!(%destination, error = error_chain(&error), "could not record that the destination is unreachable");
        }
    }

    /// Makes all hosts wait for as long as the server has asked this one to. Returns false if it has not asked.
    pub async fn share_asked_wait(&self, destination: Uuid, account: &Account) -> bool {
        let Some(wait) = account.asked_wait() else { return false };
        if let Err(error) = store::pause_as_asked(&self.pool, destination, wait).await {
            tracing::warn!(%destination, error = error_chain(&error), "could not record that the server has asked us to wait");
        }
        true
    }

    pub async fn mark_reachable(&self, destination: Uuid) {
        if let Err(error) = store::clear_pause(&self.pool, destination).await {
            tracing::warn!(%destination, error = error_chain(&error), "could not record that the destination is reachable again");
        }
    }
}
