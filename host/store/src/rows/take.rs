//! Reserves rows in the ledger for a build, or for a skip, by which a person marks rows as already sent.
//!
//! [`begin`] creates a batch for each query. The caller checks the source with [`open`], offers the query's rows in
//! chunks to [`take`], which reserves those that are due, and ends the batch with [`finish`]. Rows are passed as
//! `keys`, the digests of their row keys, and `digests`, the digests of their values.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;
use waybill_rules::attention::AttentionKind;
use waybill_rules::job::facts::Sha256;
use waybill_rules::rows::KeyedQuery;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// Who reserves the rows: an attempt that builds a file, or a person who skips them.
#[derive(Debug, Clone)]
pub enum Taker {
    Attempt {
        job: Uuid,
        attempt: Uuid,
    },
    /// A person marks the rows as already sent. The skip is undone unless it finishes within the time `within`.
    Skip {
        by: String,
        reason: String,
        within: Duration,
    },
}

/// What keeps a query from reading old rows.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LowerBound {
    Watermark,
    Period,
    None,
}

/// How a query is going to be run.
#[derive(Debug, Clone, Serialize)]
pub struct AskedQuery {
    /// The query's parameters apart from the period, in a canonical form. Each scope has its own watermark.
    pub scope: String,
    /// The query returns everything that has become due since `:delivered_until`, up to `period_end` or else up to now.
    /// Only such a run can advance the watermark.
    pub covers: bool,
    pub lower_bound: LowerBound,
    /// The job's `period_start` and `period_end`, if the period is the query's lower bound.
    pub period: Option<(String, Option<String>)>,
    #[serde(with = "time::serde::rfc3339::option")]
    pub period_end: Option<OffsetDateTime>,
    /// The value that the job itself gives to `:delivered_until`, or else the start of its `period`.
    #[serde(with = "time::serde::rfc3339::option")]
    pub since: Option<OffsetDateTime>,
}

#[derive(Debug)]
pub struct NewBatches<'a> {
    pub destination: Uuid,
    /// The queries with a `row_key` in the caller's bundle.
    pub rules: &'a BTreeMap<String, KeyedQuery>,
    /// Each of these gets a batch.
    pub asked: BTreeMap<String, AskedQuery>,
    pub taker: &'a Taker,
}

/// The result of [`begin`].
#[derive(Deserialize)]
pub enum Beginning {
    Begun(BTreeMap<String, BegunQuery>),
    /// The ledger did one step of updating its owed rows, such as those of a file that did not arrive. Call again.
    Again,
    /// The destination's active version has other row keys or rules than the caller's bundle.
    OtherRules,
    /// The installation is in recovery mode, or a ledger waits for a person's confirmation.
    Waits,
    /// The attempt does not own the job any more.
    NotOwner,
    /// The job replaces a file that may have arrived, and the ledger does not have that file's rows.
    Unrepeatable,
}

#[derive(Clone, Deserialize)]
pub struct BegunQuery {
    pub batch: i64,
    /// The ledger's secret, with which digests are made. It is no hash, but has the length and notation of a SHA-256.
    pub secret: Sha256,
    /// The value of `:delivered_until`. If the lower bound is a period, this is the start that also finds the owed rows.
    #[serde(with = "time::serde::rfc3339")]
    pub delivered_until: OffsetDateTime,
    /// What `:delivered_until` would be without the owed rows. `None` if no row is owed.
    #[serde(with = "time::serde::rfc3339::option")]
    pub watermark: Option<OffsetDateTime>,
    /// For the replacement of a file that may have arrived: how many rows that file has.
    pub must_repeat: Option<u32>,
    /// How many owed rows an earlier build has found invalid.
    pub bad_rows: u64,
    /// The build must call [`note_rereads`], because a purge relies on that.
    pub notes_rereads: bool,
    /// Nothing has confirmed the ledger, so this scheduled job must take no rows.
    pub only_counts: bool,
}

/// Makes the rows of files that did not arrive owed again, and begins a batch for each query in `new.asked`.
pub async fn begin(pool: &Pool, new: &NewBatches<'_>) -> Result<Beginning, StoreError> {
    const ACT: &str = "begin_rows";
    let unreadable = |error| StoreError::unreadable(ACT, error);
    let (job, attempt, by, reason, within) = match new.taker {
        Taker::Attempt { job, attempt } => (Some(*job), Some(*attempt), None, None, None),
        Taker::Skip { by, reason, within } => (None, None, Some(by), Some(reason), Some(within.as_secs_f64())),
    };
    let query = sqlx::query_scalar!(
        r#"-- store::begin_rows
           SELECT begin_rows($1, $2, $3, $4, $5, $6, $7, make_interval(secs => $8)) AS "beginning!""#,
        new.destination,
        serde_json::to_value(new.rules).map_err(unreadable)?,
        serde_json::to_value(&new.asked).map_err(unreadable)?,
        job,
        attempt,
        by,
        reason,
        within
    );
    serde_json::from_value(run!(pool, ACT, query.fetch_one)?).map_err(unreadable)
}

/// Offers rows to a batch, and returns the positions of those that it has taken. `first` is the number of rows that
/// were offered before, and the rows in `too_old` are left out. Rows with the same number in `pieces` wait together.
/// `None` means that the batch accepts no more rows. The call is not idempotent.
pub async fn take(
    pool: &Pool,
    batch: i64,
    first: u32,
    keys: &[Uuid],
    digests: &[i64],
    too_old: &[Uuid],
    pieces: &[i32],
) -> Result<Option<Vec<u32>>, StoreError> {
    let query = sqlx::query_scalar!(
        "-- store::take_rows
         SELECT take_rows($1, $2, $3, $4, $5, $6)",
        batch,
        first.cast_signed(),
        keys,
        digests,
        too_old,
        pieces
    );
    let taken = run!(pool, "take_rows", query.fetch_one)?;
    Ok(taken.map(|positions| positions.into_iter().map(i32::cast_unsigned).collect()))
}

/// Ends a batch that was offered this many rows. `is_whole` says that these were all rows of the query. Returns false
/// if the batch has lost rows, in which case its file must not be sent.
pub async fn finish(pool: &Pool, batch: i64, offered: u32, is_whole: bool) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::finish_rows
           SELECT finish_rows($1, $2, $3) AS "finished!""#,
        batch,
        offered.cast_signed(),
        is_whole
    );
    run!(pool, "finish_rows", query.fetch_one)
}

pub async fn abandon_skip(pool: &Pool, batch: i64) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::abandon_skip
         SELECT FROM abandon_skip($1)",
        batch
    );
    run!(pool, "abandon_skip", query.execute).map(drop)
}

/// Records which positions of a batch are in a stored file. The call is idempotent.
pub async fn note_file(pool: &Pool, upload: Uuid, batch: i64, positions: Range<u32>) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_row_file
         INSERT INTO row_files (upload_id, batch_id, positions) VALUES ($1, $2, int4multirange(int4range($3, $4))) ON CONFLICT DO NOTHING",
        upload,
        batch,
        positions.start.cast_signed(),
        positions.end.cast_signed()
    );
    run!(pool, "note_row_file", query.execute).map(drop)
}

/// Whether a batch may take rows from its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum Opening {
    Open,
    /// The source or the key's type has changed, and a person must decide whether the ledger is still valid.
    Waits,
    /// The source may have older versions of rows than an earlier file.
    Behind,
}

/// Checks the source and key type of a batch against its ledger. The source has all changes up to `complete_until`, and
/// `is_behind` says that it is a replica that may lag.
pub async fn open(
    pool: &Pool,
    batch: i64,
    source: &str,
    key_type: &str,
    complete_until: OffsetDateTime,
    is_behind: bool,
) -> Result<Opening, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::check_source_of_batch
           SELECT to_jsonb(check_source_of_batch($1, $2, $3, $4, $5)) AS "answer!: Json<Opening>""#,
        batch,
        source,
        key_type,
        complete_until,
        is_behind
    );
    Ok(run!(pool, "check_source_of_batch", query.fetch_one)?.0)
}

/// Records the invalid rows, on which the builder fails. With `are_left_out`, the batch continues without them. Returns
/// false if the batch accepts no more rows.
pub async fn note_bad_rows(
    pool: &Pool,
    batch: i64,
    rows: &[impl Serialize + Sync],
    are_left_out: bool,
) -> Result<bool, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::note_bad_rows
           SELECT note_invalid_rows($1, $2, $3) AS "answer!""#,
        batch,
        Json(rows) as _,
        are_left_out
    );
    run!(pool, "note_bad_rows", query.fetch_one)
}

/// Records how many fewer rows the builder has reported than it received.
pub async fn note_dropped_rows(pool: &Pool, batch: i64, dropped: u32) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_dropped_rows
         SELECT FROM note_dropped_rows($1, $2)",
        batch,
        dropped.cast_signed()
    );
    run!(pool, "note_dropped_rows", query.execute).map(drop)
}

/// Replaces the notes about a destination's sources. The key of each note is the name of the doctor's check.
pub async fn note_sources(
    pool: &Pool,
    destination: Uuid,
    notes: &BTreeMap<AttentionKind, String>,
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_sources
         SELECT FROM note_sources($1, $2)",
        destination,
        Json(notes) as _
    );
    run!(pool, "note_sources", query.execute).map(drop)
}

/// Records the amounts of the rows from the position `first` on. Rows without an amount are ignored.
pub async fn note_amounts(
    pool: &Pool,
    batch: i64,
    first: u32,
    keys: &[Uuid],
    amounts: &[Option<&str>],
    currencies: &[&str],
) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_amounts
         INSERT INTO row_amounts (batch_id, position, key, amount, currency)
         SELECT $1, $2::integer + place - 1, key, amount::numeric, currency
         FROM unnest($3::uuid[], $4::text[], $5::text[]) WITH ORDINALITY AS one (key, amount, currency, place) WHERE amount IS NOT NULL",
        batch, first.cast_signed(), keys, amounts as _, currencies as _
    );
    run!(pool, "note_amounts", query.execute).map(drop)
}

/// Records that the query still returns these rows, so that a purge keeps their keys.
pub async fn note_rereads(pool: &Pool, batch: i64, keys: &[Uuid]) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_rereads
         SELECT FROM note_rereads($1, $2)",
        batch,
        keys
    );
    run!(pool, "note_rereads", query.execute).map(drop)
}

pub async fn note_latest_creation(pool: &Pool, batch: i64, created: &str) -> Result<(), StoreError> {
    let query = sqlx::query!(
        "-- store::note_latest_creation
         SELECT FROM note_latest_creation($1, $2)",
        batch,
        created
    );
    run!(pool, "note_latest_creation", query.execute).map(drop)
}
