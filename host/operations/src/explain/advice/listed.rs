//! The advice for several jobs at once, for a list that offers one action in each row.

use futures::future::try_join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rules::job::model::Job;
use waybill_store::attention::problems::FileState;
use waybill_store::rows::figures::{RefusalFigure, RefusalSum};
use waybill_store::{self as store, Pool};

use super::{Choice, Recommendation, choose};
use crate::error::OperationError;
use crate::explain::{OfferedStep, Record};
use crate::jobs::JobSummary;
use crate::text::figures::Figure;
use crate::text::row_words;

/// What to do about a job, as its explanation advises.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobAdvice {
    /// Its terms, its files and its set. The rest of its status is left out.
    pub job: JobSummary,
    /// The amount that awaits a decision, such as `30.50 EUR`. Absent if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open_amount: Option<String>,
    /// Absent if nothing needs to be done.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recommended: Option<Recommendation>,
    /// What a person can do now, and what each step would mean.
    pub next: Vec<OfferedStep>,
}

/// Gives the advice for each of these jobs that exists and `is_visible`, newest first.
pub async fn advise(
    pool: &Pool,
    ids: &[Uuid],
    is_visible: impl Fn(&Job) -> bool,
) -> Result<Vec<JobAdvice>, OperationError> {
    let mut jobs = store::jobs_of_deliveries(pool, ids).await?;
    jobs.retain(|job| ids.contains(&job.id) && is_visible(job));
    let records = Box::pin(Record::read_all(pool, jobs)).await?;
    try_join_all(records.iter().map(|record| JobAdvice::of(pool, record))).await
}

impl JobAdvice {
    async fn of(pool: &Pool, record: &Record) -> Result<Self, OperationError> {
        let Choice { recommended, next, .. } = Box::pin(choose(pool, record)).await?;
        let open_amount = open_amount(record, &record.refusals(pool).await?);
        Ok(Self { job: JobSummary::of_record(record), open_amount, recommended, next })
    }
}

/// The whole file is open unless only some of its rows need a person. Rows that it has left out are not in its sums.
fn open_amount(record: &Record, refusals: &[RefusalSum]) -> Option<String> {
    let state = record.state_with_rows()?;
    if !refusals.is_empty() || state == FileState::RowsRefused {
        return Some(Figure::of_refusals(refusals, RefusalFigure::Open).amount).filter(|amount| !amount.is_empty());
    }
    let is_whole = !matches!(state, FileState::RowsOwed | FileState::RowsToFollow | FileState::Delivered);
    row_words::total(&record.rows.as_ref().filter(|_| is_whole)?.sums)
}
