//! Dismisses an undelivered file: a person decides that nobody needs to act on it. This changes no job.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::ids::{JobId, TenantId};
use waybill_store::attention::problems::{self, DismissalOutcome, FileState};
use waybill_store::{self as store, Pool};

use crate::actions::command_line;
use crate::error::{OperationError, RefusalKind};
use crate::jobs;
use crate::text::ids;

/// What came of one dismissal.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct OneDismissal {
    /// The job or the expected file, as it was named.
    pub job: String,
    pub delivery_key: Option<String>,
    /// `Dismissed`, `NothingToDismiss`, `OutcomeUnknown`, `AnotherJob`, `RowsOwed`, or the code of a refusal such as `NotFound`.
    pub outcome: String,
    pub sentence: String,
}

impl OneDismissal {
    /// True if the file no longer needs a person, or never did.
    pub fn is_done(&self) -> bool {
        ["Dismissed", "NothingToDismiss"].contains(&self.outcome.as_str())
    }
}

/// `typed` names a job, or is the id of an expected file's problem. With `within`, only those of these destinations count.
pub async fn dismiss(
    pool: &Pool,
    tenant: Uuid,
    within: Option<&[Uuid]>,
    typed: &str,
    person: &str,
    reason: &str,
) -> Result<OneDismissal, OperationError> {
    let answer = |delivery_key, outcome: &str, sentence| OneDismissal {
        job: typed.to_owned(),
        delivery_key,
        outcome: outcome.to_owned(),
        sentence,
    };
    let found = match within.zip(ids::whole(typed)) {
        Some((within, id)) if problems::is_at(pool, id, within).await? => Ok(id),
        Some(_) | None => jobs::resolve(pool, tenant, within, typed).await.map(|job| job.id),
    };
    let id = match found {
        Ok(id) => id,
        Err(OperationError::Refused(refusal)) if refusal.kind != RefusalKind::Unavailable => {
            return Ok(answer(None, &refusal.code, command_line::message(&refusal.message)));
        }
        Err(error) => return Err(error),
    };
    if let Some(job) = store::find_tenant_job(pool, TenantId(tenant), JobId(id)).await?
        && let Some(why) = jobs::give_up::undecided_rows(pool, &job).await?
    {
        return Ok(answer(Some(job.delivery_key), "RowsOwed", command_line::message(&why)));
    }
    let done = problems::dismiss(pool, TenantId(tenant), id, person, reason).await?;
    let key = store::find_tenant_job(pool, TenantId(tenant), JobId(done.found_job.unwrap_or(id)))
        .await?
        .map(|job| job.delivery_key);
    let (outcome, sentence) = match (done.outcome, done.found_state) {
        (DismissalOutcome::Dismissed, Some(FileState::Overdue | FileState::Replacing)) => (
            "Dismissed",
            "It no longer needs attention, but the file may still be sent. To prevent that, use `waybill job \
             give-up`."
                .to_owned(),
        ),
        (DismissalOutcome::Dismissed, Some(FileState::RowsRefused)) => {
            ("Dismissed", "It no longer needs attention. Dismissing does not resend the refused rows.".to_owned())
        }
        (DismissalOutcome::Dismissed, _) => {
            ("Dismissed", "It no longer needs attention. Nothing was sent or changed at the partner.".to_owned())
        }
        (DismissalOutcome::AnotherIsOpen, _) => (
            "Dismissed",
            "The dispute about this job is dismissed. Another job of the delivery still needs attention.".to_owned(),
        ),
        (DismissalOutcome::NothingToDismiss, _) if key.is_none() => {
            ("NotFound", "The tenant has no such job, and no missing file with this id.".to_owned())
        }
        (DismissalOutcome::NothingToDismiss, _) => ("NothingToDismiss", "It does not need attention.".to_owned()),
        (DismissalOutcome::RowsOwed, _) => (
            "RowsOwed",
            "This job still has owed rows. Decide what happens to them with `waybill job give-up`.".to_owned(),
        ),
        (DismissalOutcome::OutcomeUnknown, _) => (
            "OutcomeUnknown",
            "The partner may have this file, so it cannot be dismissed. Ask them, and settle its outcome.".to_owned(),
        ),
        (DismissalOutcome::AnotherJob, _) => (
            "AnotherJob",
            format!(
                "The problem is with job {} of the same delivery. Review and dismiss that job instead.",
                done.found_job.unwrap_or_default()
            ),
        ),
    };
    Ok(answer(key, outcome, sentence))
}
