//! Changes Completed to Failed or the reverse, by a named person's decision, when later evidence contradicts the
//! recorded outcome. An attempt can be corrected only once. A correction moves no file and starts no work.
//!
//! The creation of a replacement and its cutoff 2 lock the original's row, which a correction updates. So one waits for
//! the other, and the second evaluates its conditions again.

use uuid::Uuid;
use waybill_rules::job::status::{EventKind, FailureReason, Status};

use crate::database::boundary::{AskTheRow, Boundary};
use crate::database::error::{StoreError, sqlstate};
use crate::database::found::JobSnapshot;
use crate::database::pools::Pool;
use crate::database::write::Write;
use crate::history::recorded::OwnEvent;
use crate::outcomes::decision::OutcomeDecision;

const ACT: &str = "correct";

/// What should have been recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CorrectedOutcome {
    /// Recorded as Failed, and the partner has the file.
    ToCompleted,
    /// Recorded as Completed, and the partner does not have the file.
    ToFailed(FailureReason),
}

impl CorrectedOutcome {
    /// The status that the job must have before the correction.
    pub const fn recorded(self) -> Status {
        match self {
            Self::ToCompleted => Status::Failed,
            Self::ToFailed(_) => Status::Completed,
        }
    }

    /// The job's new status.
    pub const fn status(self) -> Status {
        match self {
            Self::ToCompleted => Status::Completed,
            Self::ToFailed(_) => Status::Failed,
        }
    }

    const fn failure_reason(self) -> Option<FailureReason> {
        match self {
            Self::ToCompleted => None,
            Self::ToFailed(reason) => Some(reason),
        }
    }
}

/// A correction. The pool must use the database role `waybill_corrector`, because the database refuses all others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Correction {
    pub tenant: Uuid,
    pub job: Uuid,
    /// The attempt whose recorded outcome is wrong.
    pub attempt: Uuid,
    pub corrected: CorrectedOutcome,
    pub decision: OutcomeDecision,
}

/// Why nothing was corrected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CorrectionRefused {
    #[error("there is no such job")]
    Absent,
    /// The job has another status or another attempt than the person saw.
    #[error(
        "the job is now {}, or belongs to another attempt, so there is nothing to correct as stated; read the job again",
        .0.status
    )]
    NotAsRecorded(JobSnapshot),
    #[error(
        "this attempt was never authorized to deliver, so a file at the partner cannot be its own; it stays Failed"
    )]
    NeverAuthorized,
    #[error(
        "this attempt was never authorized to publish, so a file at the partner cannot be from it; it stays Failed"
    )]
    NeverPublished,
    #[error(
        "this attempt's record was already corrected, which is possible only once; settle anything further outside Waybill"
    )]
    AlreadyCorrected,
    #[error(
        "another retry of this delivery is active, has or may have delivered, or found the original file; only one \
         can count as delivered"
    )]
    SlotTaken,
}

/// Corrects a recorded outcome. Unless it returns `Ok`, nothing was written.
pub async fn correct(pool: &Pool, correction: Correction) -> Result<Result<(), CorrectionRefused>, StoreError> {
    let Correction { tenant, job, attempt, corrected, decision } = correction;
    let (recorded, status, reason) = (corrected.recorded(), corrected.status(), corrected.failure_reason());
    let detail = serde_json::json!({
        "from": recorded,
        "to": status,
        "failure_reason": reason,
        "reason": decision.reason(),
        "evidence_ref": decision.evidence_ref(),
    });
    let own = OwnEvent {
        act: ACT,
        job,
        attempt,
        kind: EventKind::Corrected,
        observed_by: decision.by().to_owned(),
        detail: Some(detail.clone()),
    };
    let boundary =
        Boundary { act: ACT, job, tenant: Some(tenant), ask: AskTheRow::OnlyForSuccess, landed: own.landed() };
    let answer = boundary
        .run(pool, async move |mut connection| {
            let row = sqlx::query_file!(
                "src/outcomes/correct.sql",
                tenant,
                job,
                attempt,
                recorded.as_str(),
                status.as_str(),
                reason.map(FailureReason::as_str),
                decision.by(),
                detail
            )
            .fetch_optional(&mut *connection)
            .await?;
            Ok(row.map(|_| ()))
        })
        .await;
    match answer {
        Ok(Write::Written(())) => Ok(Ok(())),
        Ok(Write::Absent) => Ok(Err(CorrectionRefused::Absent)),
        Ok(Write::Refused(found)) if found.is(recorded, attempt) && !found.authorized => {
            Ok(Err(CorrectionRefused::NeverAuthorized))
        }
        Ok(Write::Refused(found)) if found.is(recorded, attempt) && !found.publish_intended => {
            Ok(Err(CorrectionRefused::NeverPublished))
        }
        Ok(Write::Refused(found)) => Ok(Err(CorrectionRefused::NotAsRecorded(found))),
        Err(error) => match (error.code(), error.constraint()) {
            (Some(sqlstate::UNIQUE_VIOLATION), Some("uq_attempt_transition")) => {
                Ok(Err(CorrectionRefused::AlreadyCorrected))
            }
            (
                Some(sqlstate::UNIQUE_VIOLATION),
                Some("uq_export_jobs_one_replacement" | "uq_export_jobs_none_after_found"),
            ) => Ok(Err(CorrectionRefused::SlotTaken)),
            _ => Err(error),
        },
    }
}
