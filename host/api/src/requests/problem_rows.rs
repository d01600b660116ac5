//! The rows of a delivery that were refused or are invalid, and their values.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::rows::{self, ProblemRows, RowValues};
use waybill_operations::{OperationError, jobs};
use waybill_rules::access::AccessRole;

use super::answers::cursor;
use super::fields::Limit;
use super::kept_files::PreviewKeptFile;
use super::rows::{MOST_BODY_BYTES, with_queries};
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

const MOST_SECONDS: u8 = 100;
const MOST_ROWS: usize = 25_000;

/// List the rows of a job or its set that the partner has not accepted or that are invalid, with their reasons.
///
/// A reason that the partner gives for the whole file comes first. Each request is recorded in the audit log.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListRefusedRows {
    /// The job's delivery key, id or id prefix.
    pub job: String,
    #[serde(default)]
    pub limit: Limit,
    /// The `next` value of the previous page.
    pub cursor: Option<String>,
}

impl Operation for ListRefusedRows {
    type Answer = ProblemRows;
    const ROUTE: Route = Route { name: "job.refused_rows", path: "/jobs/{job}/refused-rows", ..PreviewKeptFile::ROUTE };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let job = jobs::with_own_file(&context.pool, context.job(&self.job).await?).await?;
        let skip = cursor::<u32>(self.cursor)?.unwrap_or_default();
        Box::pin(ProblemRows::read(&context.pool, &context.uploads, job, skip, self.limit.0)).await
    }
}

/// Read the values that some rows of a job have in the source now.
///
/// This runs the destination's query with the job's parameters. Rows that it no longer returns are left out. Each request
/// is recorded in the audit log.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReadRowValues {
    /// The destination's name or id.
    pub destination: String,
    /// The job's delivery key, id or id prefix.
    pub job: String,
    /// The `id` of each row, up to 25,000.
    pub row_ids: Vec<Uuid>,
    /// How long the query may take: 100 seconds by default, and at most.
    pub within_seconds: Option<u8>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CurrentValues {
    /// One entry for each query.
    pub values: Vec<RowValues>,
}

impl ReadRowValues {
    /// The request for the values that these rows of a job lack. `None` if they lack none.
    pub fn missing_in(rows: &ProblemRows, job: Uuid, within_seconds: Option<u8>) -> Option<Self> {
        let (destination, row_ids) = (rows.destination.to_string(), rows.ids_without_values());
        (!row_ids.is_empty()).then(|| Self { destination, job: job.to_string(), row_ids, within_seconds })
    }
}

impl Operation for ReadRowValues {
    type Answer = CurrentValues;
    const ROUTE: Route = Route {
        at_worker: true,
        confidential: true,
        audited: true,
        only_reads: true,
        most_body_bytes: MOST_BODY_BYTES,
        ..Route::post("row.values", "/destinations/{destination}/row-values", AccessRole::Downloader)
    };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        if self.row_ids.len() > MOST_ROWS {
            return Err(OperationError::invalid("name at most 25,000 rows in one request"));
        }
        let job = jobs::find(&context.pool, context.job(&self.job).await?).await?;
        let destination = with_queries(context, &self.destination).await?;
        if job.destination != destination.id {
            return Err(OperationError::invalid(format!("the job {} goes to another destination", job.id)));
        }
        let within = Duration::from_secs(self.within_seconds.unwrap_or(MOST_SECONDS).clamp(1, MOST_SECONDS).into());
        let values = Box::pin(rows::current_values(&context.pool, &destination, &job, &self.row_ids, within)).await?;
        Ok(CurrentValues { values })
    }
}
