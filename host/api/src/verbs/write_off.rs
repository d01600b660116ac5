//! Writes off selected rows of a delivery, and leaves the rest of it as it is.

use serde_json::json;
use waybill_operations::explain::{Reach, Record};
use waybill_operations::rows::{self, Selection};
use waybill_operations::{Message, OperationError, jobs};
use waybill_rules::verbs::{self, Delivery, Refusal, RowsDecision, Step};
use waybill_store::rows::decisions;

use super::execution::{self, Execution, Fields, answer};
use super::give_up::GiveUp;
use crate::authorize::require_role;
use crate::operation::{Context, Operation, Result};
use crate::requests::attention::DismissJobs;
use crate::requests::fields::Done;

const LIMITS: &str = "Single rows can be given up only while they are refused, invalid or otherwise owed by this \
    delivery, and in no file that can still be sent. A failed file can be, so retry it or give it up first.";

impl GiveUp {
    /// Returns `None` if the rows are all that is left of a wholly refused file. That file is given up as usual, which
    /// also closes the problem of its refusal.
    pub(super) async fn write_off(
        &self,
        context: &Context,
        record: &Record,
        selection: &Selection,
    ) -> Result<Option<Execution>> {
        require_role(&DismissJobs::ROUTE, &context.caller, Some(context.tenant))?;
        if self.anyway || self.rows.is_some_and(|rows| rows != RowsDecision::WrittenOff) {
            return Err(OperationError::invalid("selected rows can only be written off; leave out the other options"));
        }
        let pool = &context.pool;
        jobs::require_not_in_recovery_mode(pool, &record.job).await?;
        let (facts, _) = record.facts_of_rows(pool, Reach::OpenPieces, Some(&selection.ids())).await?;
        let plan = verbs::write_off_rows(&facts);
        selection.require_covered(pool, &plan, (&record.job).into(), LIMITS).await?;
        if facts.named.refusal == Some(Refusal::WholeFile) && !facts.named.rows.refused.is_empty() {
            let left = Box::pin(record.facts(pool, Reach::OpenPieces)).await?.refused();
            if (left.count, left.digest) == (plan.written_off.count, plan.written_off.digest) {
                return Ok(None);
            }
        }
        let mut execution = Execution::begin(plan, self.confirm.as_deref(), self.dry_run)?;
        let reason = execution::reason(self.reason.as_ref(), self.dry_run)?;
        for step in execution.steps().iter().filter(|_| !self.dry_run) {
            execution.note(step, write_off_step(context, &facts, step, &reason.0).await)?;
        }
        if !self.dry_run {
            execution.lines.push(rows::await_journal(pool).await?.trim_start().to_owned());
        }
        Ok(Some(execution))
    }
}

async fn write_off_step(context: &Context, facts: &Delivery, step: &Step, reason: &str) -> Result<Done<Fields>> {
    let (pool, by, job) = (&context.pool, context.by(), step.subject);
    let file = facts.files().find(|file| file.job == job).unwrap_or(&facts.named);
    let refused = &file.rows.refused.ids;
    if !refused.is_empty() {
        let is_whole = file.refusal == Some(Refusal::WholeFile);
        if decisions::write_off_refused(pool, (job, is_whole), refused, &by, reason).await? < file.rows.refused.count {
            let text = "Some of these rows were retried or accepted a moment ago, and were not written off. The others \
                 may have been. Look at each row before you settle it another way.";
            return Err(OperationError::conflict("PlanChanged", Message::new(text)));
        }
    }
    let owed: Vec<_> = step.rows.ids.iter().filter(|id| !refused.contains(id)).copied().collect();
    while !owed.is_empty() && decisions::write_off_owed(pool, job, &owed, &by, reason).await? {}
    answer("WrittenOff", "", json!({ "job": job }))
}
