//! Requeues a job whose source may still commit rows of its period, and reports a period that was built all the same.

use waybill_attempt::{AttemptEnd, ReleaseReason};
use waybill_plugin::SeenSources;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::remedy::Remedy;
use waybill_rules::period_wait::{PeriodStep, PeriodWait};
use waybill_store::{StoreError, period_waits};
use waybill_telemetry::log::error_chain;

use super::JobRecord;

impl JobRecord {
    pub(super) async fn read_period_wait(&self) -> Result<PeriodWait, AttemptEnd> {
        if self.attempt_count <= 1 {
            return Ok(PeriodWait::default());
        }
        period_waits::read(&self.pool, JobId(self.job)).await.map_err(|error| unrecorded(&error))
    }

    pub(super) async fn record_period_wait(&self, seen: &SeenSources, is_built: bool) -> Result<(), AttemptEnd> {
        let (job, attempt, wait) = (JobId(self.job), AttemptId(self.attempt), &seen.period_wait);
        if seen.period_step == PeriodStep::Wait {
            period_waits::note(&self.pool, job, attempt, wait).await.map_err(|error| unrecorded(&error))?;
            self.period_delay.get_or_init(|| wait.delay());
            let why = "a transaction in the source may still add rows to the period, so the job waits for up to five \
                       minutes";
            return Err(AttemptEnd::Released(ReleaseReason::Withheld { why: why.to_owned() }));
        }
        if is_built && wait.waited.is_some() {
            let has_run_out = seen.period_step == PeriodStep::BuildAndReport;
            period_waits::end(&self.pool, job, attempt, has_run_out).await.map_err(|error| unrecorded(&error))?;
        }
        Ok(())
    }
}

fn unrecorded(error: &StoreError) -> AttemptEnd {
    AttemptEnd::Released(ReleaseReason::Host { why: error_chain(error), remedy: Remedy::AnotherAttempt })
}
