//! Creates the pieces of a run, and completes the run.
//!
//! A run is a job whose rows are split into several deliveries, its pieces. Their status is read with the rest of the
//! run's facts, by the SQL function `job_conditions`.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::counting::Counts;
use waybill_rules::ids::{AttemptId, JobId};

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::kept_files::StoredFile;

#[derive(Debug, Serialize)]
pub struct NewPiece {
    pub key: String,
    pub value: Option<String>,
    pub serial: Option<i64>,
    /// Where its rows are in the query's result.
    #[serde(flatten)]
    pub positions: Range<u32>,
    /// How many rows its builder received. `dropped` is how many fewer the builder reported.
    pub taken: u64,
    pub dropped: u64,
    #[serde(flatten)]
    pub file: StoredFile,
}

/// The outcome of [`plan`] or [`add`]. Only `Done` has written anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum PiecesOutcome {
    Done,
    NotOwner,
    StopRecorded,
    /// The run was canceled after some of its pieces had been sent.
    Canceled,
    NeedsApproval,
    KeyTaken,
    /// Rows became due during the build, or were skipped or turned out to be delivered since it took them.
    RowsMovedOn,
    /// The serial number counter has changed since the build read it.
    CounterMovedOn,
}

/// Reads the serial number and the counts from which a build numbers its pieces. This reserves nothing: the numbers are
/// taken only when [`add`] creates the pieces.
pub async fn first_number(pool: &Pool, job: Uuid) -> Result<(Option<i64>, Counts), StoreError> {
    let query = sqlx::query!(
        r#"-- store::first_number_of_pieces
           SELECT number, jsonb_build_object('day_serial', first_file, 'rows_before', earlier_rows) AS "counts!: Json<Counts>"
           FROM export_jobs, next_serial(destination_id, NULL), next_counts(destination_id, time_in_names(id), number)
           WHERE id = $1"#,
        job
    );
    run!(pool, "first_number_of_pieces", query.fetch_one).map(|row| (row.number, row.counts.0))
}

/// Records which pieces a build has made. It must not be repeated.
pub async fn plan(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    keys: &[String],
) -> Result<PiecesOutcome, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::plan_pieces
           SELECT to_jsonb(plan_pieces($1, $2, $3)) AS "outcome!: Json<PiecesOutcome>""#,
        job,
        attempt,
        keys
    );
    Ok(run!(pool, "plan_pieces", query.fetch_one)?.0)
}

/// Creates the next pieces of the plan.
pub async fn add(
    pool: &Pool,
    JobId(job): JobId,
    AttemptId(attempt): AttemptId,
    pieces: &[NewPiece],
    keep_seconds: u64,
) -> Result<PiecesOutcome, StoreError> {
    let pieces = serde_json::to_value(pieces).map_err(|error| StoreError::unreadable("add_pieces", error))?;
    let query = sqlx::query_scalar!(
        r#"-- store::add_pieces
           SELECT to_jsonb(add_pieces($1, $2, $3, $4::bigint * interval '1 second')) AS "outcome!: Json<PiecesOutcome>""#,
        job,
        attempt,
        pieces,
        keep_seconds.cast_signed()
    );
    Ok(run!(pool, "add_pieces", query.fetch_one)?.0)
}

/// Marks a run as completed. Returns false if it is in recovery mode, or if a piece has not arrived after all.
pub async fn complete_run(pool: &Pool, job: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::complete_run
           SELECT complete_run($1) AS "is_completed!""#,
        job
    );
    run!(pool, "complete_run", query.fetch_one)
}
