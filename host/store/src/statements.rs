//! Reads the row counts and sums of deliveries: for a monthly statement, and to compare a file with the previous ones.

use std::ops::Range;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::types::Json;
use time::OffsetDateTime;
use uuid::Uuid;

use crate::database::error::StoreError;
use crate::database::pools::Pool;
use crate::database::statement::run;
use crate::database::timestamp::Timestamp;
use crate::rows::figures::RefusalSum;
use crate::rows::of_job::{AmountSum, mask_sums};

/// The time limit for a statement. It is long because adding up a month may read the amount of every row in it. A
/// client of the API waits a little longer than this.
const LONGEST_STATEMENT: Duration = Duration::from_mins(2);

/// The totals of some files. A count is null if it is unknown for all of them.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct Figures {
    pub rows: Option<u64>,
    pub accepted_rows: Option<u64>,
    /// This includes returned payments, as does `refused` in `sums`.
    pub refused_rows: Option<u64>,
    /// One for each query that names an amount, and each currency.
    pub sums: Vec<AmountSum>,
    /// The refused rows apart from the returned ones, and what has become of both. Only a statement has this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<RefusalSum>,
}

/// The file of a delivery, or files of its set.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DeliveryTotals {
    pub job: Uuid,
    pub delivery_key: String,
    /// When the last of these files was sent. If it was not, or that time was lost in a restore, this is when its job
    /// was created.
    pub at: Timestamp,
    /// Their names.
    pub files: Vec<String>,
    /// The identifiers by which the partner quotes them, such as a message id.
    pub references: Vec<String>,
    #[serde(flatten)]
    pub figures: Figures,
    pub approved_by: Vec<String>,
    /// The partner has refused a whole file.
    pub is_refused: bool,
    /// A purge under `keep_rows` has removed its rows from the ledger, so it has no sums.
    pub has_purged_sums: bool,
    /// A person has recorded it as delivered after a restore, and nothing is known of its file.
    pub is_forgotten: bool,
}

/// A job's file or set, beside the latest deliveries of its destination.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FileComparison {
    pub own: DeliveryTotals,
    /// The newest first, without resends.
    pub earlier: Vec<DeliveryTotals>,
}

pub async fn compare_with_last(pool: &Pool, job: Uuid, most: u16) -> Result<FileComparison, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::compare_with_last
           SELECT compare_with_last($1, $2) AS "comparison!: Json<FileComparison>""#,
        job,
        i32::from(most)
    );
    let mut files = run!(pool, "compare_with_last", query.fetch_one)?.0;
    for file in files.earlier.iter_mut().chain([&mut files.own]) {
        mask_sums(pool, file.job, &mut file.figures.sums).await?;
    }
    Ok(files)
}

/// Each kind has a total of its own, so that no row is counted as delivered twice or without proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StatedArrival {
    Delivered,
    /// A second copy of a file that was delivered before.
    Resent,
    /// It may have arrived.
    Unknown,
}

/// The files of one delivery that were sent in the month, and have the same kind of arrival.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StatedDelivery {
    #[serde(flatten)]
    pub totals: DeliveryTotals,
    pub arrival: StatedArrival,
    /// If the line is that of a run: how many pieces it adds up. It then names no files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pieces: Option<u64>,
    /// How many files its whole set or run has.
    pub files_in_set: Option<u64>,
    /// Both an original and its replacement may have arrived. They are counted once.
    pub may_be_twice: bool,
    /// Evidence contradicts its recorded outcome. Giving the delivery up does not end that.
    pub is_disputed: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StatedTotal {
    pub arrival: StatedArrival,
    pub files: u64,
    #[serde(flatten)]
    pub figures: Figures,
}

#[derive(Debug, Deserialize)]
pub struct StatedFiles {
    /// The oldest first.
    pub deliveries: Vec<StatedDelivery>,
    pub totals: Vec<StatedTotal>,
    /// A restore or a failover may have lost commits of that time.
    pub may_lack_files: bool,
}

/// Reads the files that were sent to a destination in this time. `None` if there are more than `most` deliveries. With
/// `by_run`, the pieces of each run are added up in one line.
pub async fn files_between(
    pool: &Pool,
    destination: Uuid,
    time: Range<OffsetDateTime>,
    most: u16,
    by_run: bool,
) -> Result<Option<StatedFiles>, StoreError> {
    let query = sqlx::query_scalar!(
        r#"-- store::statement_of
           SELECT statement_of($1, $2, $3, $4, $5) AS "files: Json<StatedFiles>""#,
        destination,
        time.start,
        time.end,
        i32::from(most),
        by_run
    );
    const ACT: &str = "statement_of";
    let sort = |error| StoreError::sort(ACT, error);
    let mut connection = pool.acquire(ACT).await?;
    connection.begin_long(LONGEST_STATEMENT).await.map_err(sort)?;
    let files = query.fetch_one(&mut *connection).await.map_err(sort)?;
    connection.commit().await.map_err(sort)?;
    Ok(files.map(|files| files.0))
}
