//! Claims a job that policy allows, and decides what happens to its wake-up.

use std::time::Duration;

use uuid::Uuid;
use waybill_broker::Wakeup;
use waybill_plugin::ServedDestination;
use waybill_rules::ids::{AttemptId, DestinationId};
use waybill_rules::job::status::Status;
use waybill_store::{self as store, Claim, PolicyFacts, SessionSlot, Write};

use super::{RETRY_CLAIM_AFTER, WakeupAction, WakeupHandler, defer_in_recovery_mode};

impl WakeupHandler {
    /// Claims the job, which is cutoff 1.
    pub(super) async fn claim(&self, wakeup: &Wakeup, facts: PolicyFacts, served: ServedDestination) -> WakeupAction {
        let (attempt, version) = (Uuid::now_v7(), facts.version);
        let idle =
            self.limited_sessions.pass_to(DestinationId(facts.destination), AttemptId(attempt), self.lease).await;
        // The claim's statement takes the session slot, and may do so even if the claim is refused.
        let new_slot = (facts.sessions_limited && idle.is_none())
            .then(|| SessionSlot::keep(&self.pool, DestinationId(facts.destination), attempt, self.lease));
        let claim = Claim {
            job: wakeup.job,
            version,
            attempt,
            worker: self.name.clone(),
            lease: self.lease,
            digests: served.destination.digests.clone(),
        };
        let built_by = Some(served.destination.version().built_by.clone());
        let claimed = store::claim_with_builder(&self.pool, claim, wakeup.row_id(), built_by).await;
        let slot = match idle {
            Some(idle) if matches!(claimed, Ok(Write::Written(_))) => Some(idle.slot),
            Some(idle) => {
                self.limited_sessions.keep(facts.destination, idle).await;
                None
            }
            None => new_slot,
        };
        match claimed {
            Ok(Write::Written(claimed)) => {
                tracing::info!(job = %claimed.id, attempt = %attempt, count = claimed.attempt_count, from = "Queued", to = "Running", "claimed");
                WakeupAction::Run { job: Box::new(claimed), served, facts: Box::new(facts), slot }
            }
            // The job is unchanged and still queued, for a reason that policy did not see. Its wake-up must not be
            // lost.
            Ok(Write::Refused(found)) if found.status == Status::Queued && found.version == version => {
                if !found.history_known {
                    return defer_in_recovery_mode(wakeup);
                }
                if found.due && found.destination_enabled {
                    self.fair_share.mark_full(facts.destination);
                    return WakeupAction::HandBack(Duration::ZERO);
                }
                tracing::warn!(job = %wakeup.job, due = found.due, enabled = found.destination_enabled,
                    "the claim was refused and the job is still queued; trying again later");
                WakeupAction::HandBack(RETRY_CLAIM_AFTER)
            }
            Ok(Write::Refused(_) | Write::Absent) => WakeupAction::Settle,
            Err(error) => self.leave(wakeup, &error),
        }
    }
}
