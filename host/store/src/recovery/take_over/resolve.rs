//! Delivering → Completed or `OutcomeUnknown`: the expired attempt may have sent nothing, everything, or a part of its
//! file.
//!
//! This takeover never records Failed, and never sends anything again. Completed needs evidence, and also that the
//! attempt passed the publish fence, because without the fence a file under the final name must be somebody else's. For
//! an unknown outcome, later checks of the partner's server are scheduled in `looks`.

use std::time::Duration;

use waybill_rules::job::status::{EventKind, Status};

use super::TakeOver;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::storable;
use crate::database::write::Write;
use crate::outcomes::evidence_kind::EvidenceKind;

/// What the evidence says about the delivery of an expired attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolution {
    /// The evidence meets the condition agreed with the partner.
    Completed(EvidenceKind),
    /// The evidence is not conclusive yet.
    OutcomeUnknown,
}

impl Resolution {
    /// The job's new status.
    pub const fn status(self) -> Status {
        match self {
            Self::Completed(_) => Status::Completed,
            Self::OutcomeUnknown => Status::OutcomeUnknown,
        }
    }

    const fn evidence_kind(self) -> Option<&'static str> {
        match self {
            Self::Completed(evidence) => Some(evidence.as_str()),
            Self::OutcomeUnknown => None,
        }
    }
}

/// A takeover past cutoff 2.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolve {
    pub take_over: TakeOver,
    pub resolution: Resolution,
    /// The grounds for the resolution, which are stored in the event.
    pub proof: serde_json::Value,
    /// The delay before the reconciler first checks the partner's server.
    pub look_after: Duration,
    /// How long an acknowledgment may still come, where the contract has one.
    pub acknowledgment_within: Option<Duration>,
}

/// Records the outcome of an expired attempt. It is refused if the lease was renewed or the attempt has ended.
/// Completed is also refused without a publish fence, or if the evidence could be about another attempt of the
/// delivery. The caller can then still record `OutcomeUnknown`.
pub async fn resolve(pool: &Pool, resolve: Resolve) -> Result<Write<()>, StoreError> {
    let Resolve { take_over, resolution, proof, look_after, acknowledgment_within } = resolve;
    let detail = storable::document(
        serde_json::json!({ "outcome": resolution.status(), "ground": resolution.evidence_kind(), "proof": proof }),
    );
    let boundary = take_over.boundary("take_over::resolve", EventKind::ResolvedByRecovery, Some(detail.clone()));
    let TakeOver { job, attempt, run } = take_over;
    boundary
        .run(pool, async move |mut connection| {
            let row = sqlx::query_file!(
                "src/recovery/take_over/resolve.sql",
                job,
                attempt,
                resolution.status().as_str(),
                resolution.evidence_kind(),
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
