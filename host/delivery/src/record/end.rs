//! The last database write of an attempt, which records its outcome or requeues its job.

use std::sync::atomic::Ordering;
use std::time::Duration;

use uuid::Uuid;
use waybill_attempt::{AttemptEnd, DeliveryResult, LastWrite, ReleaseReason};
use waybill_rules::ids::{AttemptId, DestinationId, JobId};
use waybill_rules::job::remedy::Remedy;
use waybill_rules::job::status::{FailureReason, Status};
use waybill_rules::job::verdict::{Conclusion, WhyUnknown};
use waybill_rules::policy::growing_delay;
use waybill_store::{self as store, DeliveryOutcome, Released, StoreError, Write};
use waybill_telemetry::log::error_chain;

use super::{JobRecord, PAUSED_BY_RECOVERY_MODE};
use crate::retry::retry_while_unavailable;

impl JobRecord {
    pub(super) async fn end_attempt(&self, end: &AttemptEnd) -> LastWrite {
        let last_write = self.write_end(end).await;
        // Renewals end right after the last write, or the next one would mistake that write for a takeover.
        self.lease.finish().await;
        match &last_write {
            LastWrite::Written(status) => {
                tracing::info!(job = %self.job, attempt = %self.attempt, key = self.key, to = %status, why = %describe_end(end), "attempt ended");
            }
            LastWrite::NotOwner => {
                tracing::warn!(job = %self.job, attempt = %self.attempt, why = %describe_end(end), "the job was taken over; its row was left unchanged");
            }
            LastWrite::Unwritten { why } if why == PAUSED_BY_RECOVERY_MODE => {
                tracing::warn!(job = %self.job, attempt = %self.attempt, key = self.key, why, saw = %describe_end(end), "attempt ended; its outcome will be recorded when the job leaves recovery mode");
            }
            LastWrite::Unwritten { why } => {
                tracing::error!(job = %self.job, attempt = %self.attempt, why, "the attempt's end could not be recorded; recovery takes over");
            }
        }
        last_write
    }

    async fn write_end(&self, end: &AttemptEnd) -> LastWrite {
        let is_asked_to_wait = self.health.share_asked_wait(self.destination, &self.account).await;
        match end {
            AttemptEnd::Nothing { why } => LastWrite::Unwritten { why: why.clone() },
            AttemptEnd::Stopped { during } => last_write(
                self.attempt,
                store::finish_stopped(&self.pool, JobId(self.job), AttemptId(self.attempt), during).await,
                |()| Status::Stopped,
            ),
            AttemptEnd::Failed { reason, cause } => last_write(
                self.attempt,
                store::finish_failed(&self.pool, JobId(self.job), AttemptId(self.attempt), *reason, cause).await,
                |()| Status::Failed,
            ),
            AttemptEnd::Released(reason) => self.release(reason, is_asked_to_wait).await,
            AttemptEnd::Delivered(delivered) => self.finish_delivery(delivered).await,
        }
    }

    async fn release(&self, reason: &ReleaseReason, is_asked_to_wait: bool) -> LastWrite {
        let mut counts = !matches!(
            reason,
            ReleaseReason::ShuttingDown
                | ReleaseReason::NameBusy { .. }
                | ReleaseReason::Withheld { .. }
                | ReleaseReason::CalendarEnded { .. }
        );
        let (mut why, mut backoff) = (reason.to_string(), self.backoff());
        match reason {
            ReleaseReason::Partner(_) | ReleaseReason::LookFailed { .. } if is_asked_to_wait => {
                "the partner's server has asked us to wait".clone_into(&mut why);
                (counts, backoff) = (false, Duration::ZERO);
            }
            ReleaseReason::Partner(error)
                if self
                    .health
                    .met_session_limit(DestinationId(self.destination), JobId(self.job), self.began, error)
                    .await =>
            {
                self.health.mark_unreachable(DestinationId(self.destination), JobId(self.job)).await;
                "the server refused the login while we had another session with that account".clone_into(&mut why);
                (counts, backoff) = (false, Duration::ZERO);
            }
            ReleaseReason::Partner(error) if error.needs_attention() => {
                self.health.mark_needs_attention(self.destination, &why).await;
            }
            ReleaseReason::Attention { .. } | ReleaseReason::Host { remedy: Remedy::Person, .. } => {
                self.health.mark_needs_attention(self.destination, &why).await;
            }
            ReleaseReason::Partner(_)
            | ReleaseReason::LookFailed { .. }
            | ReleaseReason::Host { remedy: Remedy::Reachable, .. } => {
                self.health.mark_unreachable(DestinationId(self.destination), JobId(self.job)).await;
            }
            ReleaseReason::CalendarEnded { last_year, version } => {
                let (job, attempt) = (JobId(self.job), AttemptId(self.attempt));
                if let Err(error) = store::calendars::wait(&self.pool, job, attempt, version, *last_year).await {
                    tracing::warn!(job = %self.job, error = error_chain(&error), "could not record that the job waits for a longer calendar; it is tried again");
                }
            }
            ReleaseReason::NameBusy { .. } | ReleaseReason::Host { remedy: Remedy::AnotherAttempt, .. } => {}
            ReleaseReason::Withheld { .. } if let Some(delay) = self.period_delay.get() => backoff = *delay,
            ReleaseReason::Withheld { .. } if self.needs_delay.load(Ordering::SeqCst) => {}
            // Nothing is wrong with the partner, so another host may go on at once.
            ReleaseReason::Withheld { .. } | ReleaseReason::ShuttingDown => backoff = Duration::ZERO,
        }
        let release = store::Release {
            job: self.job,
            attempt: self.attempt,
            worker: self.worker.clone(),
            why,
            backoff,
            max_attempts: self.retries.max_attempts,
        };
        let written = store::release(&self.pool, release, counts).await;
        last_write(self.attempt, written, |released| match released {
            Released::Queued => Status::Queued,
            Released::Stopped => Status::Stopped,
            Released::AttemptsExhausted => Status::Failed,
        })
    }

    fn backoff(&self) -> Duration {
        let attempts = u32::try_from(self.attempt_count).unwrap_or(1);
        growing_delay(attempts, self.retries.first_backoff, self.retries.longest_backoff)
    }

    async fn finish_delivery(&self, delivered: &DeliveryResult) -> LastWrite {
        let (outcome, mut proof) = match delivered {
            DeliveryResult::Concluded(
                Conclusion::NotDelivered(_) | Conclusion::Unknown(WhyUnknown::AcknowledgedThoughNeverSent),
            ) if self.original_delivered.load(Ordering::SeqCst) => {
                let because = "During the upload, an earlier job with the same key was found to be delivered; nothing \
                    was published.";
                (DeliveryOutcome::Failed(FailureReason::OriginalDelivered), serde_json::json!({ "because": because }))
            }
            DeliveryResult::Concluded(conclusion) => {
                let outcome = match conclusion {
                    Conclusion::Completed(_) => DeliveryOutcome::Completed,
                    Conclusion::NotDelivered(_) => DeliveryOutcome::Failed(FailureReason::NotDelivered),
                    Conclusion::Unknown(_) => DeliveryOutcome::OutcomeUnknown,
                };
                (outcome, serde_json::json!({ "code": conclusion.code(), "because": conclusion.sentence() }))
            }
            DeliveryResult::Occupied { cause } => {
                (DeliveryOutcome::Failed(FailureReason::FinalNameOccupied), serde_json::json!({ "because": cause }))
            }
            DeliveryResult::OriginalThere { cause } => {
                (DeliveryOutcome::Failed(FailureReason::OriginalDelivered), serde_json::json!({ "because": cause }))
            }
        };
        // Mark a piece whose API was unavailable. If it proves not to have arrived, its run sends the rows again
        // without a person's decision.
        let was_unavailable = self.needs_delay.load(Ordering::SeqCst) && self.account.facts().routes.is_some();
        if was_unavailable
            && self.conditions.piece_of.is_some()
            && outcome != DeliveryOutcome::Completed
            && let Some(proof) = proof.as_object_mut()
        {
            proof.insert("was_unavailable".to_owned(), true.into());
        }
        let acknowledgment_within = self.contract.acknowledgment_period();
        // A period of zero schedules one later check, which removes the temporary file if this worker cannot.
        let clean_up = self.contract.may_remove_temporaries
            && self.leftover.load(Ordering::SeqCst)
            && outcome != DeliveryOutcome::OutcomeUnknown;
        let acknowledgment_within = acknowledgment_within.or(clean_up.then_some(Duration::ZERO));
        let finish = store::Finish {
            job: self.job,
            attempt: self.attempt,
            outcome,
            proof,
            look_after: self.contract.settle.unwrap_or_default().max(self.retries.look_after),
            acknowledgment_within,
        };
        let was_interrupted = |write: &Write<()>| matches!(write, Write::Refused(found) if found.is(Status::Delivering, self.attempt) && found.history_known);
        let written = retry_while_unavailable(self.lease_length, was_interrupted, || {
            store::finish_delivery(&self.pool, finish.clone(), self.receipt.get())
        })
        .await;
        // An attempt that has lost its job still records what it observed.
        if let (Some(receipt), Ok(Write::Refused(_))) = (self.receipt.get(), &written)
            && let Err(error) = self.append_evidence(receipt).await
        {
            tracing::error!(job = %self.job, attempt = %self.attempt, %error, "the receipt could not be recorded");
        }
        if self.was_unreachable.load(Ordering::SeqCst) && matches!(written, Ok(Write::Written(()))) {
            self.health.mark_reachable(self.destination).await;
        }
        last_write(self.attempt, written, |()| outcome.status())
    }
}

fn last_write<T>(attempt: Uuid, written: Result<Write<T>, StoreError>, status: impl FnOnce(T) -> Status) -> LastWrite {
    match written {
        Ok(Write::Written(value)) => LastWrite::Written(status(value)),
        Ok(Write::Refused(found)) if found.attempt == Some(attempt) && !found.history_known => {
            LastWrite::Unwritten { why: PAUSED_BY_RECOVERY_MODE.to_owned() }
        }
        // The connection broke before the commit. The attempt still owns the job, and recovery will find it.
        Ok(Write::Refused(found)) if found.attempt == Some(attempt) && !found.status.is_terminal() => {
            LastWrite::Unwritten {
                why: format!("the last write did not take effect, and the job is still {}", found.status),
            }
        }
        Ok(Write::Refused(_) | Write::Absent) => LastWrite::NotOwner,
        Err(error) => LastWrite::Unwritten { why: error_chain(&error) },
    }
}

fn describe_end(end: &AttemptEnd) -> String {
    match end {
        AttemptEnd::Stopped { during } => format!("stopped while {during}"),
        AttemptEnd::Failed { reason, cause } => format!("{reason}: {cause}"),
        AttemptEnd::Released(reason) => reason.to_string(),
        AttemptEnd::Nothing { why } => why.clone(),
        AttemptEnd::Delivered(DeliveryResult::Concluded(conclusion)) => conclusion.sentence().to_owned(),
        AttemptEnd::Delivered(DeliveryResult::Occupied { cause } | DeliveryResult::OriginalThere { cause }) => {
            cause.clone()
        }
    }
}
