//! The number and the amount of the rows that a partner has refused or returned.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::piece_content::{MASK, is_amount_masked};

/// A row counts as either `refused` or `returned`, whatever was decided about it. It may also count as `written_off` or
/// `open`, which means that it needs a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RefusalFigure {
    Refused,
    Returned,
    WrittenOff,
    Open,
    /// The part of a delivery's `open` rows that are in no file, such as invalid ones.
    Unsent,
}

/// The part of a figure that comes from one query and has one currency.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RefusalSum {
    pub figure: RefusalFigure,
    /// Null for rows that only the partner's answers count, because no ledger has them.
    pub query: Option<String>,
    /// It is empty if the query names none.
    pub currency: String,
    pub rows: u64,
    /// An exact decimal. Null if the rows have no amount. That of a piece is `***` without the role `downloader`.
    pub amount: Option<String>,
}

/// Adds up the refusals of a job's file, or of its set. The caller must have checked that the job belongs to its tenant.
pub async fn of_delivery(pool: &Pool, job: Uuid) -> Result<Vec<RefusalSum>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::sum_refusals_of_delivery
           SELECT sum_refusals_of_delivery($1) AS "sums!: Json<Vec<RefusalSum>>""#,
        job
    );
    let mut sums = run!(pool, "sum_refusals_of_delivery", query.fetch_one)?.0;
    if is_amount_masked(pool, job).await? {
        sums.iter_mut().filter_map(|sum| sum.amount.as_mut()).for_each(|amount| MASK.clone_into(amount));
    }
    Ok(sums)
}
