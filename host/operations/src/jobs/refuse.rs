//! An approver refuses a file. The delivery stays owed, and needs attention until it is rebuilt or an operator gives it up.

use waybill_store::rows::decisions::{self, RowsDecision};
use waybill_store::{Pool, kept_files};

use super::give_up_request::{GiveUpRequest, GivenUp};
use super::give_up_text::effect;
use crate::action::{Action, JobRef};
use crate::error::OperationError;
use crate::explain::{Reach, Record};
use crate::message::Message;

/// Returns what was decided, and the sentences that say so.
pub(super) async fn refuse(
    pool: &Pool,
    found: &Record,
    request: &GiveUpRequest,
) -> Result<(GivenUp, String), OperationError> {
    let job = JobRef::from(&found.job);
    let facts = Box::pin(found.facts(pool, Reach::OwnFiles)).await?;
    let decision = found.withholds_rows().then_some(RowsDecision::Held);
    let refused = GivenUp { job, dry_run: request.dry_run, decision, rows: facts.at_stake().count };
    let effect = decision.map_or_default(|decision| effect(found, &facts, decision));
    let attention = "The delivery needs attention until it is retried, or an operator gives it up.";
    if request.dry_run {
        return Ok((refused, format!("Nothing was changed. This would refuse the file. {attention}{effect}")));
    }
    let (by, reason) = (&request.cancel.by, request.cancel.reason.as_deref().unwrap_or_default());
    decisions::hold_rows_of(pool, job.id, decision.is_some()).await?;
    let is_refused = kept_files::refuse(pool, job.id, by, reason)
        .await
        .map_err(|error| OperationError::of_write(error, Action::Explain(job)))?;
    if let Some(decision) = decision.filter(|_| is_refused) {
        while decisions::decide_rows_of(pool, job.id, decision, false, by, reason).await? {}
    }
    decisions::hold_rows_of(pool, job.id, false).await?;
    if !is_refused {
        let text = "Nothing was changed, because the file is no longer waiting for approval.";
        return Err(OperationError::conflict("TooLate", Message::new(text).see(Action::Explain(job))));
    }
    Ok((refused, format!("The file is refused, and will not be sent. {attention}{effect}")))
}
