//! Stores the pieces that a run has built, and creates their jobs a few at a time.
//!
//! A run is a job whose rows are split into several deliveries, the pieces. Each piece gets a job of its own.

use futures::future::join_all;
use uuid::Uuid;
use waybill_attempt::{AttemptEnd, ReleaseReason};
use waybill_plugin::{BuiltDelivery, OutgoingFile};
use waybill_rules::export_size::SmallExport;
use waybill_rules::ids::{AttemptId, JobId};
use waybill_rules::job::status::FailureReason;
use waybill_rules::pieces::piece_key;
use waybill_store::kept_files::StoredFile;
use waybill_store::pieces::{self, NewPiece, PiecesOutcome};
use waybill_store::{self as store, StoreError};
use waybill_uploads::UploadError;

use super::JobRecord;

/// A statement creates at most this many pieces, and takes no further one once it has this many rows.
const PIECES_AT_ONCE: usize = 100;
const ROWS_AT_ONCE: u64 = 16_384;
const STORED_AT_ONCE: usize = 4;

impl JobRecord {
    /// The number of the run's latest piece. Another attempt may have built some since the conditions were read.
    pub(super) async fn pieces_before(&self) -> Result<u32, StoreError> {
        if !self.conditions.keyed.are_in_pieces() {
            return Ok(0);
        }
        Ok(store::job_conditions(&self.pool, self.job).await?.pieces.map_or(0, |pieces| pieces.last_number))
    }

    /// The run sends nothing itself, so this always ends the attempt.
    pub(super) async fn keep_pieces(&self, built: &BuiltDelivery) -> AttemptEnd {
        if let Err(end) = self.require_time_left().await {
            return end;
        }
        let mut begun = Vec::new();
        let outcome = self.store_pieces(&built.files, &mut begun).await;
        self.hand_over(&begun).await;
        let released = |why: &str| AttemptEnd::Released(ReleaseReason::Withheld { why: why.to_owned() });
        let failed = |cause: &str| AttemptEnd::Failed { reason: FailureReason::BuildFailed, cause: cause.to_owned() };
        match outcome {
            Ok(PiecesOutcome::Done) => released(&format!("Pieces built and stored: {}.", built.files.len())),
            Ok(PiecesOutcome::Canceled) => released("The rest of the run was canceled."),
            Ok(PiecesOutcome::RowsMovedOn) => released("Other rows are due now, so the rest is built again."),
            Ok(PiecesOutcome::CounterMovedOn) => {
                released("The next serial number has changed, so the rest is built again.")
            }
            Ok(PiecesOutcome::StopRecorded) => AttemptEnd::Stopped { during: "building" },
            Ok(PiecesOutcome::NotOwner) => AttemptEnd::Nothing { why: "the job was taken over".to_owned() },
            Ok(PiecesOutcome::NeedsApproval) => {
                failed("the job needs an approval, which is not supported with `pieces`")
            }
            Ok(PiecesOutcome::KeyTaken) => failed(&format!(
                "the job's pieces need keys such as {}, and another delivery has one of them; create a job with \
                 another key",
                piece_key(&self.key, 1)
            )),
            Err(error) => self.wait_for_store("stored", &error),
        }
    }

    async fn store_pieces(&self, files: &[OutgoingFile], begun: &mut Vec<Uuid>) -> Result<PiecesOutcome, UploadError> {
        if files.is_empty() && self.pieces_before().await? == 0 {
            let empty = SmallExport { size: 0, skip: true, why: "The export is empty.".to_owned(), approved_by: None };
            store::export_sizes::hold(&self.pool, JobId(self.job), AttemptId(self.attempt), &empty).await?;
            return Ok(PiecesOutcome::Done);
        }
        let all: Vec<_> = files.iter().filter_map(|file| Some((file, file.piece.as_ref()?))).collect();
        let (keys, sizes): (Vec<_>, Vec<_>) = all.iter().map(|(_, piece)| (piece.key.clone(), piece.rows)).unzip();
        let positions = self.taken_rows.get().map_or_default(|taken| taken.divide(&sizes));
        let mut outcome = pieces::plan(&self.pool, JobId(self.job), AttemptId(self.attempt), &keys).await?;
        let mut rest = all.into_iter().zip(positions);
        while outcome == PiecesOutcome::Done && rest.len() > 0 {
            let (mut next, mut next_files, mut rows) = (Vec::new(), Vec::new(), 0);
            while next.len() < PIECES_AT_ONCE
                && rows < ROWS_AT_ONCE
                && let Some(((file, piece), positions)) = rest.next()
            {
                rows += piece.rows;
                next_files.push(file);
                next.push((piece, positions));
            }
            let stored = self.store_in_parallel(&next_files, begun).await?;
            let next = next.into_iter().zip(stored).map(|((piece, positions), file)| NewPiece {
                key: piece.key.clone(),
                value: piece.value.clone(),
                serial: piece.serial,
                positions,
                taken: piece.rows,
                dropped: piece.dropped,
                file,
            });
            outcome = pieces::add(
                &self.pool,
                JobId(self.job),
                AttemptId(self.attempt),
                &next.collect::<Vec<_>>(),
                self.keeping.keep_seconds.unwrap_or(0),
            )
            .await?;
        }
        Ok(outcome)
    }

    /// Stores a few files at a time, so that their commits share the database's flushes.
    async fn store_in_parallel(
        &self,
        files: &[&OutgoingFile],
        begun: &mut Vec<Uuid>,
    ) -> Result<Vec<StoredFile>, UploadError> {
        let mut stored = Vec::new();
        for group in files.chunks(STORED_AT_ONCE) {
            let mut ids = vec![Vec::new(); group.len()];
            let results = join_all(group.iter().zip(&mut ids).map(|(file, ids)| self.store_file(file, ids))).await;
            begun.extend(ids.concat());
            stored.extend(results.into_iter().collect::<Result<Vec<_>, _>>()?);
        }
        Ok(stored)
    }
}
