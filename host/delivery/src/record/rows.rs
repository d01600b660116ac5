//! Records in the ledger which rows an attempt's build has taken, and what the build has noticed about its source
//! databases.

use std::sync::atomic::Ordering;

use waybill_attempt::{AttemptEnd, ReleaseReason};
use waybill_plugin::{Destination, OutgoingFile, RowFilter, SeenSources};
use waybill_rows::{RowsError, TakenRows, source_notes};
use waybill_rules::job::remedy::Remedy;
use waybill_rules::job::status::FailureReason;
use waybill_spool::Spool;
use waybill_store::rows::{Taker, first_file};
use waybill_telemetry::log::error_chain;

use super::JobRecord;

impl JobRecord {
    pub(super) async fn is_ledger_new(&self) -> Result<bool, AttemptEnd> {
        first_file::has_new_ledger(&self.pool, self.destination).await.map_err(|error| end(&error.into()))
    }

    pub(super) async fn record_earlier_files(&self, directory: &str, names: &[String]) -> Result<(), AttemptEnd> {
        let must_wait = first_file::note_earlier_files(&self.pool, self.destination, directory, names).await;
        if must_wait.map_err(|error| end(&error.into()))? { Err(end(&RowsError::Waits)) } else { Ok(()) }
    }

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

    pub(super) async fn record_sources(&self, seen: &SeenSources, is_built: bool) -> Result<(), AttemptEnd> {
        self.record_period_wait(seen, is_built).await?;
        if let Some((query, why)) = seen.refused_login.as_ref().filter(|_| !is_built) {
            let noted = waybill_store::shared_waits::note_refused_source(
                &self.pool,
                self.destination,
                query,
                &seen.version,
                why,
            );
            noted.await.map_err(|error| end(&error.into()))?;
        }
        if let Some(query) = seen.unusable_address.as_ref().filter(|_| !is_built) {
            let noted = waybill_store::shared_waits::note_unusable_source(&self.pool, self.destination, query);
            noted.await.map_err(|error| end(&error.into()))?;
        }
        let taken = self.taken_rows.get();
        let wait = match taken {
            Some(taken) => taken.wait().await.map_err(|error| end(&error.into()))?,
            None => None,
        };
        let wait = wait.or(seen.is_behind.then_some(RowsError::Behind));
        let notes = source_notes(seen, taken.map(TakenRows::filter));
        // A build that has failed may not have come far enough to notice anything.
        if (is_built || wait.is_some()) && (!notes.is_empty() || self.conditions.keyed.has_source_notes) {
            waybill_store::rows::note_sources(&self.pool, self.destination, &notes)
                .await
                .map_err(|error| end(&error.into()))?;
        }
        if is_built && self.conditions.keyed.has_source_notes && !seen.origins.is_empty() {
            let passed = waybill_store::query_checks::note(&self.pool, self.destination, &seen.version, None);
            passed.await.map_err(|error| end(&error.into()))?;
        }
        self.needs_delay.fetch_or(matches!(wait, Some(RowsError::Behind)), Ordering::SeqCst);
        wait.map_or(Ok(()), |wait| Err(end(&wait)))
    }

    pub(super) async fn record_labels(&self, files: &[OutgoingFile]) -> Result<(), AttemptEnd> {
        let Some(taken) = self.taken_rows.get() else { return Ok(()) };
        taken.note_labels(files).await.map_err(|error| end(&error))
    }

    pub(super) async fn finish_batches(&self, reported: Option<u64>) -> Result<(), AttemptEnd> {
        let Some(taken) = self.taken_rows.get() else { return Ok(()) };
        taken.finish(reported).await.map_err(|error| end(&error))
    }
}

fn end(error: &RowsError) -> AttemptEnd {
    let why = error_chain(error);
    match error {
        RowsError::Store(_) | RowsError::Lost | RowsError::LabelsLost(_) => {
            AttemptEnd::Released(ReleaseReason::Host { why, remedy: Remedy::AnotherAttempt })
        }
        RowsError::OtherRules | RowsError::Waits | RowsError::Behind => {
            AttemptEnd::Released(ReleaseReason::Withheld { why })
        }
        RowsError::NotOwner => AttemptEnd::Nothing { why },
        RowsError::Unrepeatable
        | RowsError::LabelWithoutRow { .. }
        | RowsError::Unread { .. }
        | RowsError::OtherRows { .. } => AttemptEnd::Failed { reason: FailureReason::BuildFailed, cause: why },
    }
}
