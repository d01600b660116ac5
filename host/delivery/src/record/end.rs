//! The last write of an attempt: its outcome, or its return to the queue.

use std::sync::atomic::Ordering;
use std::time::Duration;

use uuid::Uuid;
use waybill_attempt::{Delivered, End, Release, Terminal};
use waybill_rules::job::remedy::Remedy;
use waybill_rules::job::status::{FailureReason, Status};
use waybill_rules::job::verdict::{Conclusion, WhyUnknown};
use waybill_rules::policy::growing_delay;
use waybill_store::{self as store, DeliveryOutcome, Released, StoreError, Write};

use super::{HELD, JobRecord};
use crate::error_chain::chain;
use crate::retry::until_answered;

impl JobRecord {
    pub(super) async fn write(&self, end: &End) -> Terminal {
        match end {
            End::Nothing { why } => Terminal::Unwritten { why: why.clone() },
            End::Stopped { during } => {
                terminal(self.attempt, store::finish_stopped(&self.pool, self.job, self.attempt, during).await, |()| {
                    Status::Stopped
                })
            }
            End::Failed { reason, cause } => terminal(
                self.attempt,
                store::finish_failed(&self.pool, self.job, self.attempt, *reason, cause).await,
                |()| Status::Failed,
            ),
            End::Released(release) => self.release(release).await,
            End::Delivered(delivered) => self.delivered(delivered).await,
        }
    }

    async fn release(&self, release: &Release) -> Terminal {
        let mut counts =
            !matches!(release, Release::ShuttingDown | Release::NameBusy { .. } | Release::Withheld { .. });
        let (why, backoff) = match release {
            Release::Partner(error)
                if self.pauses.was_crowded_out(self.destination, self.job, self.began, error).await =>
            {
                counts = false;
                self.pauses.unreachable(self.destination, self.job).await;
                (
                    "the server refused the login while we had another session with that account".to_owned(),
                    Duration::ZERO,
                )
            }
            Release::Partner(error) => {
                if error.needs_attention() {
                    self.pauses.needs_attention(self.destination, &error.to_string()).await;
                } else {
                    self.pauses.unreachable(self.destination, self.job).await;
                }
                (error.to_string(), self.backoff())
            }
            Release::LookFailed { why } => {
                self.pauses.unreachable(self.destination, self.job).await;
                (why.clone(), self.backoff())
            }
            Release::Host { why, remedy } => {
                match remedy {
                    Remedy::Person => self.pauses.needs_attention(self.destination, why).await,
                    Remedy::Reachable => self.pauses.unreachable(self.destination, self.job).await,
                    Remedy::AnotherAttempt => {}
                }
                (why.clone(), self.backoff())
            }
            Release::Attention { why } => {
                self.pauses.needs_attention(self.destination, why).await;
                (why.clone(), self.backoff())
            }
            Release::NameBusy { why } => (why.clone(), self.backoff()),
            Release::Withheld { why } => (why.clone(), Duration::ZERO),
            // Nothing is wrong with the partner: another host may go on at once.
            Release::ShuttingDown => ("the host is shutting down".to_owned(), Duration::ZERO),
        };
        let release = store::Release {
            job: self.job,
            attempt: self.attempt,
            worker: self.worker.clone(),
            why,
            backoff,
            max_attempts: self.bounds.max_attempts,
        };
        let written = if counts {
            store::release(&self.pool, release).await
        } else {
            store::release_uncounted(&self.pool, release).await
        };
        terminal(self.attempt, written, |released| match released {
            Released::Queued => Status::Queued,
            Released::Stopped => Status::Stopped,
            Released::AttemptsExhausted => Status::Failed,
        })
    }

    fn backoff(&self) -> Duration {
        let attempts = u32::try_from(self.attempt_count).unwrap_or(1);
        growing_delay(attempts, self.bounds.first_backoff, self.bounds.longest_backoff)
    }

    async fn delivered(&self, delivered: &Delivered) -> Terminal {
        let (outcome, proof) = match delivered {
            Delivered::Concluded(
                Conclusion::NotDelivered(_) | Conclusion::Unknown(WhyUnknown::AcknowledgedThoughNeverSent),
            ) if self.original_delivered.load(Ordering::SeqCst) => {
                let because =
                    "An earlier job of its key turned out to be delivered during the upload; nothing was published.";
                (DeliveryOutcome::Failed(FailureReason::OriginalDelivered), serde_json::json!({ "because": because }))
            }
            Delivered::Concluded(conclusion) => {
                let outcome = match conclusion {
                    Conclusion::Completed(_) => DeliveryOutcome::Completed,
                    Conclusion::NotDelivered(_) => DeliveryOutcome::Failed(FailureReason::NotDelivered),
                    Conclusion::Unknown(_) => DeliveryOutcome::OutcomeUnknown,
                };
                (outcome, serde_json::json!({ "code": conclusion.code(), "because": conclusion.sentence() }))
            }
            Delivered::Occupied { cause } => {
                (DeliveryOutcome::Failed(FailureReason::FinalNameOccupied), serde_json::json!({ "because": cause }))
            }
            Delivered::OriginalThere { cause } => {
                (DeliveryOutcome::Failed(FailureReason::OriginalDelivered), serde_json::json!({ "because": cause }))
            }
        };
        let acknowledgment_within = self.contract.acknowledgment.as_ref().map(|acknowledgment| acknowledgment.period);
        // One later look removes what this worker cannot.
        let clean_up = self.contract.may_remove_temporaries
            && self.leftover.load(Ordering::SeqCst)
            && outcome != DeliveryOutcome::OutcomeUnknown;
        let acknowledgment_within = acknowledgment_within.or(clean_up.then_some(Duration::ZERO));
        let finish = store::Finish {
            job: self.job,
            attempt: self.attempt,
            outcome,
            proof,
            look_after: self.contract.settle.unwrap_or_default().max(self.bounds.look_after),
            acknowledgment_within,
        };
        let was_cut = |write: &Write<()>| matches!(write, Write::Refused(found) if found.is(Status::Delivering, self.attempt) && found.history_known);
        let written = until_answered(self.lease_length, was_cut, || {
            store::finish_with_receipt(&self.pool, finish.clone(), self.receipt.get())
        })
        .await;
        // An attempt that has lost its job still tells what it saw.
        if let (Some(receipt), Ok(Write::Refused(_))) = (self.receipt.get(), &written)
            && let Err(error) = self.keep(receipt).await
        {
            tracing::error!(job = %self.job, attempt = %self.attempt, %error, "the receipt could not be recorded");
        }
        if self.was_paused.load(Ordering::SeqCst) && matches!(written, Ok(Write::Written(()))) {
            self.pauses.reached(self.destination).await;
        }
        terminal(self.attempt, written, |()| outcome.status())
    }
}

fn terminal<T>(attempt: Uuid, written: Result<Write<T>, StoreError>, status: impl FnOnce(T) -> Status) -> Terminal {
    match written {
        Ok(Write::Written(value)) => Terminal::Written(status(value)),
        Ok(Write::Refused(found)) if found.attempt == Some(attempt) && !found.history_known => {
            Terminal::Unwritten { why: HELD.to_owned() }
        }
        // Its line was cut before the commit. The attempt still owns the row, and recovery will find it.
        Ok(Write::Refused(found)) if found.attempt == Some(attempt) && !found.status.is_terminal() => {
            Terminal::Unwritten {
                why: format!("the last write did not take effect, and the job is still {}", found.status),
            }
        }
        Ok(Write::Refused(_) | Write::Absent) => Terminal::NotOwner,
        Err(error) => Terminal::Unwritten { why: chain(&error) },
    }
}

pub(super) fn in_words(end: &End) -> String {
    match end {
        End::Stopped { during } => format!("stopped while {during}"),
        End::Failed { reason, cause } => format!("{reason}: {cause}"),
        End::Released(Release::Partner(error)) => error.to_string(),
        End::Released(
            Release::LookFailed { why }
            | Release::Host { why, .. }
            | Release::Attention { why }
            | Release::NameBusy { why }
            | Release::Withheld { why },
        )
        | End::Nothing { why } => why.clone(),
        End::Released(Release::ShuttingDown) => "the host is shutting down".to_owned(),
        End::Delivered(Delivered::Concluded(conclusion)) => conclusion.sentence().to_owned(),
        End::Delivered(Delivered::Occupied { cause } | Delivered::OriginalThere { cause }) => cause.clone(),
    }
}
