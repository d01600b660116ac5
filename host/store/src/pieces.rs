//! Creates the pieces of a run, and completes the run. How they stand is part of its job's conditions.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::kept_files::StoredFile;

#[derive(Debug, Serialize)]
pub struct NewPiece {
    pub key: String,
    pub value: Option<String>,
    /// Where its rows are in the query's result.
    #[serde(flatten)]
    pub positions: Range<u32>,
    /// How many rows its builder got, and how many fewer it has reported.
    pub taken: u64,
    pub dropped: u64,
    #[serde(flatten)]
    pub file: StoredFile,
}

/// Anything but `Done` has written nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum PiecesOutcome {
    Done,
    NotOwner,
    StopRecorded,
    /// The run was canceled after some of its pieces had left.
    Canceled,
    NeedsApproval,
    KeyTaken,
    /// Rows were skipped, or have turned out to be delivered, since the build took them.
    RowsMovedOn,
}

/// Records which pieces a build has made. It must not be repeated.
pub async fn plan(pool: &Pool, job: Uuid, attempt: Uuid, keys: &[String]) -> Result<PiecesOutcome, StoreError> {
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
    job: Uuid,
    attempt: Uuid,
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

/// Returns false if the run is held, or a piece has not arrived after all.
pub async fn complete_run(pool: &Pool, job: Uuid) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::complete_run
           SELECT complete_run($1) AS "is_completed!""#,
        job
    );
    run!(pool, "complete_run", query.fetch_one)
}
