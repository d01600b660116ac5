//! Lets a named person correct a recorded outcome, once per attempt.

use uuid::Uuid;
use waybill_rules::job::model::Job;
use waybill_rules::job::status::{EventKind, FailureReason};
use waybill_rules::verbs::Obstacle;
use waybill_store::{self as store, CorrectedOutcome, Correction, CorrectionRefused, Pool};

use super::decision::PendingDecision;
use super::read::{not_found, record};
use crate::actions::action::{Action, Input};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::text::words;
use crate::{explain, verbs};

pub async fn correct(
    pool: &Pool,
    pending: &PendingDecision,
    corrected: CorrectedOutcome,
) -> Result<(), OperationError> {
    let (job, attempt, decision) = (&pending.record.job, pending.attempt, pending.decision.clone());
    match store::correct(pool, Correction { tenant: job.tenant, job: job.id, attempt, corrected, decision }).await {
        Ok(Ok(())) => Ok(()),
        // A restore may have hidden the attempt that was authorized.
        Ok(Err(CorrectionRefused::NeverAuthorized))
            if corrected == CorrectedOutcome::ToCompleted && super::held::try_close(pool, pending).await? =>
        {
            Ok(())
        }
        Ok(Err(refused)) => Err(Box::pin(refusal(pool, job, attempt, &refused)).await?),
        Err(error) => Err(OperationError::of_write(error, Action::Explain(job.into()))),
    }
}

/// The consequence of the correction, in words that follow "This step".
pub fn correction_consequence(record: &explain::Record, corrected: CorrectedOutcome) -> String {
    let after_loss = record.after_loss().map(|text| format!(" {text}"));
    let replaced = match (corrected, record.job.replaces) {
        (CorrectedOutcome::ToCompleted, None) => {
            " Any retry is stopped, unless it is already authorized to publish its file."
        }
        (CorrectedOutcome::ToCompleted, Some(_)) => {
            " This retry then counts as the one that delivered the file, and no other retry can."
        }
        (CorrectedOutcome::ToFailed(FailureReason::NotDelivered), replaces) => {
            after_loss.as_deref().unwrap_or(if replaces.is_none() { " The job can then be retried." } else { "" })
        }
        (CorrectedOutcome::ToFailed(_), _) => "",
    };
    let records = match corrected {
        CorrectedOutcome::ToCompleted => "records, in your name, that the partner has this attempt's file.".to_owned(),
        CorrectedOutcome::ToFailed(code) => {
            format!(
                "records, in your name, that the partner does not have this attempt's file, or refused it ({code})."
            )
        }
    };
    format!("{records}{replaced} An attempt can be corrected only once. No file is sent or removed.")
}

/// Words the database's refusal, with what is recorded by now.
async fn refusal(
    pool: &Pool,
    job: &Job,
    attempt: Uuid,
    refused: &CorrectionRefused,
) -> Result<OperationError, OperationError> {
    let now = record(pool, job.into()).await?;
    let why = match refused {
        CorrectionRefused::Absent => return Ok(not_found(job.into())),
        CorrectionRefused::NotAsRecorded(found)
            if found.attempt != Some(attempt) || now.event_of_attempt(EventKind::Corrected).is_none() =>
        {
            let message = Message::new(format!("The job is {}", words::state(found.status, found.failure_reason)));
            let message = if found.attempt == Some(attempt) {
                message.text(", which is not what ").input(Input::RecordedOutcome).text(" says")
            } else {
                message.text(format!(", and its current attempt is not {attempt}"))
            };
            let message = message.text("; nothing was changed.").see(Action::Explain(job.into()));
            return Ok(OperationError::conflict("NotAsRecorded", message));
        }
        CorrectionRefused::NotAsRecorded(_) | CorrectionRefused::AlreadyCorrected => Obstacle::AlreadyCorrected,
        CorrectionRefused::NeverAuthorized => Obstacle::NeverAuthorized,
        CorrectionRefused::NeverPublished => Obstacle::NeverPublished,
        CorrectionRefused::SlotTaken => Obstacle::OtherRetryCounts,
    };
    Ok(verbs::refusal(pool, why, &now).await)
}
