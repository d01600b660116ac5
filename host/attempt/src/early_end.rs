//! The ways in which an attempt ends without sending anything. Several steps share them.

use waybill_plugin::CallError;
use waybill_rules::job::evidence::{Evidence, Receipt};
use waybill_rules::job::status::FailureReason;
use waybill_rules::job::verdict::{Conclusion, NotDeliveredProof};

use super::context::AttemptContext;
use super::record::{AttemptEnd, AttemptRecord, DeliveryResult, ReleaseReason};
use super::stop::StopReason;

/// Ends the attempt after a plugin call failed before cutoff 2. An error in the plugin or its input would happen again,
/// so it fails the job. After a failure of the host, the job is requeued.
pub(super) fn call_failed(context: &AttemptContext, during: &'static str, error: CallError) -> AttemptEnd {
    match error {
        CallError::Stopped => stopped(context, during),
        CallError::Host { what, remedy } => AttemptEnd::Released(ReleaseReason::Host { why: what, remedy }),
        CallError::Failed { .. }
        | CallError::Trapped { .. }
        | CallError::TimedOut { .. }
        | CallError::Limit { .. }
        | CallError::Broke { .. } => failed(FailureReason::BuildFailed, error.to_string()),
    }
}

pub(super) fn stopped(context: &AttemptContext, during: &'static str) -> AttemptEnd {
    match context.stop.reason() {
        Some(StopReason::Requested) => AttemptEnd::Stopped { during },
        Some(StopReason::OwnershipLost) => AttemptEnd::Nothing { why: "the job was taken over".to_owned() },
        Some(StopReason::ShuttingDown) | None => AttemptEnd::Released(ReleaseReason::ShuttingDown),
    }
}

pub(super) fn failed(reason: FailureReason, cause: String) -> AttemptEnd {
    AttemptEnd::Failed { reason, cause }
}

/// Ends an authorized attempt that has sent nothing, and records why.
pub(super) async fn never_sent(record: &dyn AttemptRecord, why: String) -> AttemptEnd {
    let conclusion = Conclusion::NotDelivered(NotDeliveredProof::NeverSent);
    let receipt =
        Receipt { held_back: Some(why), conclusion: Some(conclusion.code().to_owned()), ..Receipt::default() };
    if let Err(error) = record.append(&Evidence::Receipt(receipt)).await {
        tracing::error!(%error, "could not record why nothing was sent");
    }
    AttemptEnd::Delivered(DeliveryResult::Concluded(conclusion))
}
