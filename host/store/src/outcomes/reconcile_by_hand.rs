//! A named person settles an unknown outcome, with a reason and a reference to evidence: `OutcomeUnknown` → Completed
//! or `Failed/NotDelivered`. This happens at most once for an attempt.
//!
//! The person judges the evidence, so the statement checks less than the reconciler's does. It refuses only to mark an
//! attempt as Completed that provably never published, because a file found at the partner must then be somebody
//! else's.

use std::time::Duration;

use uuid::Uuid;
use waybill_rules::job::status::{EventKind, FailureReason, Status};

use crate::database::boundary::{AskTheRow, Boundary};
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::write::Write;
use crate::history::recorded::OwnEvent;
use crate::outcomes::decision::OutcomeDecision;

const ACT: &str = "reconcile_by_hand";

/// A person's settlement of an outcome. The pool must use the database role `waybill_corrector`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReconciliationByHand {
    pub tenant: Uuid,
    pub job: Uuid,
    /// The attempt whose evidence the person weighed.
    pub attempt: Uuid,
    /// True if the partner has the file. False if they do not, and this attempt can no longer deliver it.
    pub delivered: bool,
    pub decision: OutcomeDecision,
    /// The delay until the next check of the partner's server, if an acknowledgment may still arrive.
    pub look_after: Duration,
    /// How long an acknowledgment may still arrive, if the contract has one.
    pub acknowledgment_within: Option<Duration>,
}

/// Records the settlement. It is refused if somebody settled the outcome first, if the job has another attempt, or if
/// it says that an attempt which never published has delivered.
pub async fn reconcile_by_hand(pool: &Pool, by_hand: ReconciliationByHand) -> Result<Write<()>, StoreError> {
    let ReconciliationByHand { tenant, job, attempt, delivered, decision, look_after, acknowledgment_within } = by_hand;
    let (status, reason) =
        if delivered { (Status::Completed, None) } else { (Status::Failed, Some(FailureReason::NotDelivered)) };
    let detail = serde_json::json!({
        "outcome": status, "rests_on": "person", "reason": decision.reason(), "evidence_ref": decision.evidence_ref(),
    });
    let own = OwnEvent {
        act: ACT,
        job,
        attempt,
        kind: EventKind::Reconciled,
        observed_by: decision.by().to_owned(),
        detail: Some(detail.clone()),
    };
    let boundary =
        Boundary { act: ACT, job, tenant: Some(tenant), ask: AskTheRow::OnlyForSuccess, landed: own.landed() };
    boundary
        .run(pool, async move |mut connection| {
            let row = sqlx::query_file!(
                "src/outcomes/reconcile_by_hand.sql",
                tenant,
                job,
                attempt,
                status.as_str(),
                reason.map(FailureReason::as_str),
                decision.by(),
                detail,
                look_after.as_secs_f64(),
                acknowledgment_within.map(|within| within.as_secs_f64())
            )
            .fetch_optional(&mut *connection)
            .await?;
            Ok(row.map(|_| ()))
        })
        .await
}
