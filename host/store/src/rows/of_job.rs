//! What the record says about the rows of one job.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;
use waybill_rules::rows::SendRule;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// The rows of a job whose destination has a `row_key`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RowsOfJob {
    pub fate: FateOfRows,
    /// It is empty until the job builds its file. For a file of a set, the counts are those of the whole set.
    pub queries: Vec<RowsOfQuery>,
    /// A query uses `:period_start`, so a later job may not get the rows of this one.
    pub depends_on_period: bool,
    /// How many rows of its file another delivery has brought to the partner too. Only a correction can show this.
    pub arrived_twice: u64,
    /// The first 20 files that have such rows.
    pub also_in: Vec<SharedRows>,
}

/// What the state of a job means for the rows in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FateOfRows {
    Arrived,
    /// They may have arrived, so they leave in no other delivery.
    InDoubt,
    /// They can still leave with this job or its set.
    Pending,
    /// They did not arrive, and are due again.
    Returned,
}

/// What a build did with the result of one query.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RowsOfQuery {
    pub query: String,
    pub send: SendRule,
    /// The rows that went into the file.
    pub taken: u64,
    /// The rows that were left out, because another file has them or a person has skipped them.
    pub withheld: u64,
    /// The changed rows that had to wait until the file with their older version is settled.
    pub deferred: u64,
    /// False if the build is under way, or has ended before the last row.
    pub is_complete: bool,
    /// If the rows were returned: a later delivery that had every row which was due then.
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

/// The caller has looked up the job in its tenant.
pub async fn read(pool: &Pool, job: Uuid) -> Result<RowsOfJob, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::describe_rows_of
           SELECT describe_rows_of($1) AS "rows!: Json<RowsOfJob>""#,
        job
    );
    Ok(run!(pool, "describe_rows_of", query.fetch_one)?.0)
}
