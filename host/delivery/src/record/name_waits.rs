//! Puts a job into the line of those that wait for a reused file name.

use std::sync::atomic::Ordering;

use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::policy::UntakenFile;
use waybill_store::{StoreError, name_waits};

use super::JobRecord;

impl JobRecord {
    /// `file` is our previous file, if that still has the name.
    pub(super) async fn join_name_wait(&self, name: &str, file: Option<&UntakenFile>) -> Result<(), StoreError> {
        // If this job was the probe, the older one that it waits for must not wait for the probe in turn.
        if self.was_unreachable.swap(false, Ordering::SeqCst) {
            self.health.mark_reachable(self.destination).await;
        }
        let (job, attempt, delay) = (JobId(self.job), AttemptId(self.attempt), self.retries.name_check_delay(1));
        self.with_retries(|| name_waits::join(&self.pool, job, attempt, name, file, delay)).await
    }
}
