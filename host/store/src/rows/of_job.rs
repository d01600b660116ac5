//! What the ledger says about the rows of one job.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::rows::SendRule;

use super::owed::WhyOwed;
use crate::attention::problems::FileState;
use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;
use crate::piece_content::{MASK, is_amount_masked};

/// The rows of a job whose destination has a `row_key`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct RowsOfJob {
    /// The outcome of the rows in its file.
    pub fate: FateOfRows,
    /// It is empty until the job builds its file. For a file of a set, the counts are those of the whole set.
    pub queries: Vec<RowsOfQuery>,
    /// A query uses `:period_start`, so a later job may not get the rows of this one.
    pub depends_on_period: bool,
    /// How many rows of its file another delivery has brought to the partner too. Only a correction can show this.
    pub arrived_twice: u64,
    /// The first 20 files that have such rows.
    pub also_in: Vec<SharedRows>,
    #[serde(default)]
    pub owed: OwedByDelivery,
    /// Its file was not delivered, or is a manifest that was refused, but other files of its set have arrived.
    /// The partner may or may not have processed their rows.
    #[serde(default)]
    pub has_unconfirmed_rows: bool,
    /// A database restore may have lost later events about its rows.
    #[serde(default)]
    pub is_before_loss: bool,
    /// A purge has removed old rows from the destination's ledger.
    #[serde(default)]
    pub has_purged_rows: bool,
    /// One for each query that names an amount, and each currency.
    #[serde(default)]
    pub sums: Vec<AmountSum>,
}

/// The rows that a delivery has found, and that are neither delivered nor in its own waiting file.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct OwedByDelivery {
    /// The state of the delivery, taking these rows into account.
    pub state: Option<FileState>,
    pub counts: BTreeMap<WhyOwed, u64>,
    /// How many of those were never in its file, because they lay past `max_rows` or were deferred.
    pub surplus: u64,
    /// How many fewer rows its builder reported than it got.
    pub dropped: u64,
    /// The rows that have left the query and are no longer owed. They are sent if they come back.
    #[serde(default)]
    pub withdrawn: u64,
    /// False until one of its builds has read all its rows.
    pub is_known: bool,
    /// It has taken rows, and the active ledger tracks which of them are owed.
    pub has_counted: bool,
}

/// Exact decimal sums of the rows in a file. Those of a piece are `***` without the role `downloader`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AmountSum {
    pub query: String,
    /// It is empty if the query names none.
    pub currency: String,
    /// How many rows have an amount in this currency.
    pub rows: u64,
    /// The sum of all of them. If the file has not been sent, it is what will be sent.
    pub sent: String,
    pub accepted: Option<String>,
    pub refused: Option<String>,
}

impl AmountSum {
    pub fn is_masked(&self) -> bool {
        self.sent == MASK
    }
}

/// The outcome of the rows in a job's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FateOfRows {
    Arrived,
    /// They may have arrived, or are in a delivered file of an incomplete set. They go into no other delivery.
    InDoubt,
    /// They can still be sent by this job or its set.
    Pending,
    /// They did not arrive, and are owed again.
    Returned,
}

/// What a build did with the result of one query.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RowsOfQuery {
    pub query: String,
    pub send: SendRule,
    /// The rows that went into the file.
    pub taken: u64,
    /// The rows that were left out as already sent, because another file has them or a person has skipped them.
    pub withheld: u64,
    /// The changed rows that had to wait until the file with their older version is settled.
    pub deferred: u64,
    /// The due rows that stayed owed: those past `max_rows`, invalid ones, and those on hold.
    #[serde(default)]
    pub left_owed: u64,
    /// Some of its rows still count as already sent. False once all were marked to be sent again, purged or superseded
    /// by newer versions, or their ledger is retired.
    #[serde(default)]
    pub withholds_taken: bool,
    /// While the file waits: how many of its rows a later build no longer found at the source.
    #[serde(default)]
    pub gone: u64,
    /// The value that `:delivered_until` had.
    pub delivered_until: Option<Timestamp>,
    /// False if the build is under way, or has ended before the last row.
    pub is_complete: bool,
    /// If the rows did not arrive: a later delivery that had every row which was due then.
    pub followed_by: Option<LaterDelivery>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LaterDelivery {
    pub job: Uuid,
    pub delivery_key: String,
}

/// The rows that two delivered files have in common.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct SharedRows {
    pub query: String,
    pub file: Option<String>,
    pub other_job: Uuid,
    pub other_delivery_key: String,
    pub other_file: Option<String>,
    pub count: u64,
    /// The first 100 of them.
    pub rows: Vec<RowNumbers>,
}

/// A row's number in each of two files. The first row of data has the number 1.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
pub struct RowNumbers {
    pub row: u64,
    pub other_row: u64,
}

/// Describes the rows of a job. The caller must have checked that the job belongs to its tenant.
pub async fn read(pool: &Pool, job: Uuid) -> Result<RowsOfJob, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::describe_rows_of
           SELECT describe_rows_of($1) AS "rows!: Json<RowsOfJob>""#,
        job
    );
    let mut rows = run!(pool, "describe_rows_of", query.fetch_one)?.0;
    mask_sums(pool, job, &mut rows.sums).await?;
    Ok(rows)
}

/// Masks the sums of a piece, unless the request's caller may see content.
pub(crate) async fn mask_sums(pool: &Pool, job: Uuid, sums: &mut [AmountSum]) -> Result<(), StoreError> {
    if !sums.is_empty() && is_amount_masked(pool, job).await? {
        for sum in sums {
            for figure in [Some(&mut sum.sent), sum.accepted.as_mut(), sum.refused.as_mut()].into_iter().flatten() {
                MASK.clone_into(figure);
            }
        }
    }
    Ok(())
}

/// Those of these jobs whose builds may have left rows owed, or whose builders have dropped rows.
pub async fn with_owed_rows(pool: &Pool, jobs: &[Uuid]) -> Result<Vec<Uuid>, StoreError> {
    if jobs.is_empty() {
        return Ok(Vec::new());
    }
    let query = sqlx::query_scalar!(
        r#"-- store::job_has_owed_rows
           SELECT asked.id AS "job!" FROM unnest((SELECT $1::uuid[])) AS asked (id)
           WHERE EXISTS (SELECT FROM row_batches WHERE job_id = asked.id AND has_owed_rows OFFSET 0)"#,
        jobs
    );
    run!(pool, "job_has_owed_rows", query.fetch_all)
}
