//! Explains a job that recovery mode blocks ("holds") after a restore or failover.
//!
//! The database may have lost what happened to the job, so its state does not show whether its file was sent.

use waybill_rules::job::model::Job;
use waybill_rules::job::status::{FailureReason, Status};
use waybill_store::{self as store, Pool, StoreError};

pub(crate) const STATUS: &str = "The job is paused for recovery, and may have been delivered. The database was \
     restored or failed over, so this delivery's history may be incomplete. `waybill \
     database recover` restores the history from the hosts' journals.";

pub(super) const KEY_IN_DOUBT: &str = "However, the database has since been restored or failed over, so a \
     successful retry may be missing from the history.";

pub(super) fn to_the_partner(job: &Job) -> String {
    format!("The delivery {} may have reached you. Can you tell us whether you have it?", job.delivery_key)
}

pub(crate) async fn is_held(pool: &Pool, job: &Job) -> Result<bool, StoreError> {
    Ok(!job.status.is_terminal() && history_unknown(pool, job).await?)
}

/// True if the job has ended, but a replacement may have delivered its key in the time that the database has lost.
pub(super) async fn may_have_been_replaced(pool: &Pool, job: &Job) -> Result<bool, StoreError> {
    let key_was_open = match job.status {
        Status::Failed => true,
        Status::Canceled | Status::Rejected | Status::Stopped => job.replaces.is_some(),
        Status::Queued | Status::Running | Status::Delivering | Status::Completed | Status::OutcomeUnknown => false,
    };
    Ok(key_was_open && history_unknown(pool, job).await?)
}

/// True if the job found its name taken by a file that may be its own, sent in the time that the database has lost.
pub(super) async fn may_have_found_own_file(pool: &Pool, job: &Job) -> Result<bool, StoreError> {
    let has_found_file =
        job.failure_reason == Some(FailureReason::FinalNameOccupied) && job.delivery_authorized_at.is_none();
    Ok(has_found_file && store::verbs::is_before_loss(pool, job.id).await?)
}

pub(crate) async fn history_unknown(pool: &Pool, job: &Job) -> Result<bool, StoreError> {
    Ok(store::found(pool, job.id).await?.is_some_and(|found| !found.history_known))
}
