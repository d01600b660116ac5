//! The reconciler settles an unknown outcome from evidence: `OutcomeUnknown` → Completed or `Failed/NotDelivered`. This
//! happens at most once for an attempt.
//!
//! The statement applies only if the status and attempt are unchanged, and checks the grounds for the conclusion
//! itself. A missing publish fence proves `NotDelivered` only if the database was not restored since the claim, or a
//! person has confirmed that no fence was lost. While that proof holds, the job cannot be recorded as Completed.
//!
//! The same statement ends the checks of the partner's server (`looks`), or turns them into checks for a late
//! acknowledgment.

use std::time::Duration;

use uuid::Uuid;
use waybill_rules::job::status::{EventKind, FailureReason, Status};

use crate::database::boundary::{AskTheRow, Boundary};
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::storable;
use crate::database::write::Write;
use crate::history::recorded::OwnEvent;
use crate::outcomes::evidence_kind::EvidenceKind;

const ACT: &str = "reconcile";

/// What the reconciler concluded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReconciledOutcome {
    /// The evidence met the condition agreed with the partner.
    Completed(EvidenceKind),
    /// The evidence proves that nothing was published and nothing will be. This attempt's temporary file was removed or
    /// was never renamed, and the verdict's other conditions hold.
    NotDelivered,
    /// The attempt lost the job before the publish fence, so it never published and never will. The statement verifies
    /// this itself.
    NeverFenced,
}

impl ReconciledOutcome {
    /// The job's new status.
    pub const fn status(self) -> Status {
        match self {
            Self::Completed(_) => Status::Completed,
            Self::NotDelivered | Self::NeverFenced => Status::Failed,
        }
    }

    const fn failure_reason(self) -> Option<FailureReason> {
        match self {
            Self::Completed(_) => None,
            Self::NotDelivered | Self::NeverFenced => Some(FailureReason::NotDelivered),
        }
    }

    /// The code that tells the statement which grounds to verify.
    const fn rests_on(self) -> &'static str {
        match self {
            Self::Completed(evidence) => evidence.as_str(),
            Self::NotDelivered => "evidence",
            Self::NeverFenced => "absent_fence",
        }
    }
}

/// A conclusion of the reconciler. The pool must use the database role `waybill_reconciler`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reconciliation {
    pub job: Uuid,
    pub attempt: Uuid,
    pub conclusion: ReconciledOutcome,
    /// The grounds for the conclusion, which are stored in the event. They also name any file that turned out to be
    /// somebody else's.
    pub proof: serde_json::Value,
    /// Identifies the reconciler's run in the event. It must be unique, because after a lost reply it shows whose write
    /// committed.
    pub run: String,
    /// The delay until the next check, if an acknowledgment may still arrive.
    pub look_after: Duration,
    /// How long an acknowledgment may still arrive, if the contract has one.
    pub acknowledgment_within: Option<Duration>,
}

/// Records the reconciler's conclusion. It is refused if somebody else settled the outcome first, or if the
/// conclusion's conditions no longer hold. The partner's server must then be checked again before another conclusion.
pub async fn reconcile(pool: &Pool, reconciliation: Reconciliation) -> Result<Write<()>, StoreError> {
    let Reconciliation { job, attempt, conclusion, proof, run, look_after, acknowledgment_within } = reconciliation;
    let (status, rests_on) = (conclusion.status(), conclusion.rests_on());
    let detail = storable::document(serde_json::json!({ "outcome": status, "rests_on": rests_on, "proof": proof }));
    let own = OwnEvent {
        act: ACT,
        job,
        attempt,
        kind: EventKind::Reconciled,
        observed_by: run.clone(),
        detail: Some(detail.clone()),
    };
    let boundary = Boundary { act: ACT, job, tenant: None, ask: AskTheRow::AfterALostAnswer, landed: own.landed() };
    boundary
        .run(pool, async move |mut connection| {
            let row = sqlx::query_file!(
                "src/outcomes/reconcile.sql",
                job,
                attempt,
                status.as_str(),
                conclusion.failure_reason().map(FailureReason::as_str),
                rests_on,
                run,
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
