//! Takes the rows of an attempt's build into the record of rows.

use waybill_attempt::{AttemptEnd, ReleaseReason};
use waybill_plugin::{Destination, RowFilter};
use waybill_rows::{RowsError, TakenRows};
use waybill_rules::job::remedy::Remedy;
use waybill_rules::job::status::FailureReason;
use waybill_spool::Spool;
use waybill_store::rows::Taker;
use waybill_telemetry::log::error_chain;

use super::JobRecord;

impl JobRecord {
    pub(super) async fn begin_batches(
        &self,
        destination: &Destination,
        scope: &serde_json::Value,
        spool: &Spool,
    ) -> Result<Option<RowFilter>, AttemptEnd> {
        if destination.version().rows.queries.is_empty() {
            return Ok(None);
        }
        let taker = Taker::Attempt { job: self.job, attempt: self.attempt };
        let taken =
            TakenRows::begin(&self.pool, destination, scope, &taker, spool).await.map_err(|error| end(&error))?;
        Ok(Some(self.taken_rows.get_or_init(|| taken).filter().clone()))
    }

    pub(super) async fn finish_batches(&self) -> Result<(), AttemptEnd> {
        let Some(taken) = self.taken_rows.get() else { return Ok(()) };
        taken.finish().await.map_err(|error| end(&error))
    }
}

fn end(error: &RowsError) -> AttemptEnd {
    let why = error_chain(error);
    match error {
        RowsError::Store(_) | RowsError::Lost => {
            AttemptEnd::Released(ReleaseReason::Host { why, remedy: Remedy::AnotherAttempt })
        }
        RowsError::OtherRules | RowsError::Waits => AttemptEnd::Released(ReleaseReason::Withheld { why }),
        RowsError::NotOwner => AttemptEnd::Nothing { why },
        RowsError::Unrepeatable | RowsError::Unread { .. } | RowsError::OtherRows { .. } => {
            AttemptEnd::Failed { reason: FailureReason::BuildFailed, cause: why }
        }
    }
}
