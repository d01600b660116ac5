//! Lists of rows, and their values.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_operations::rows::{
    CurrentValues, ListRequest, ListedRow, MOST_LISTED, ProblemRows, RowFilter, RowList, RowOrder, RowValues,
};
use waybill_operations::text::times;
use waybill_operations::{OperationError, jobs};
use waybill_rules::access::AccessRole;
use waybill_rules::job::status::Role;

use super::answers::cursor;
use super::fields::Limit;
use super::kept_files::PreviewKeptFile;
use super::rows::{MOST_BODY_BYTES, record_reading, with_queries};
use crate::authorize::require_role;
use crate::operation::{Context, Operation, Result};
use crate::route::Route;

const MOST_SECONDS: u8 = 100;
const MOST_ROWS: usize = 25_000;

/// List the rows that a search finds, or refused, returned, owed and written-off rows, with their count and sums.
///
/// Only the role downloader gets amounts and reasons, or a list without search words. The audit log records who has
/// seen them. A list has at most 100,000 rows.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListRows {
    /// A key, a label or a value of a column in `find_by`, and filters: `partner:`, `destination:`, `job:`, `state:`
    /// (open, refused, returned, owed, written-off, or with words accepted), `reason:`, `month:` (the files of that statement), `on:`, `since:`,
    /// `before:` and `zone:`. Without words, a job or a state, it lists the rows that need a decision.
    #[serde(default)]
    pub search: String,
    /// The zone of the days in `on:`, `since:` and `before:`. By default UTC.
    pub time_zone: Option<String>,
    #[serde(default)]
    pub order: RowOrder,
    /// How many rows a page has: 50 by default, and at most 100,000.
    pub limit: Option<u32>,
    /// The `next` value of the previous page.
    pub cursor: Option<String>,
}

impl Operation for ListRows {
    type Answer = RowList;
    // The read-only database role cannot read the secret from which the digests of keys are made.
    const ROUTE: Route = Route { login: Role::Api, confidential: true, ..Route::get("row.list", "/rows/list") };

    async fn run(self, context: &Context) -> Result<Self::Answer> {
        let filter = RowFilter::parse(&self.search).map_err(OperationError::invalid)?;
        if filter.text().is_none() || filter.get("reason").is_some() {
            let route = Route { role: AccessRole::Downloader, ..Self::ROUTE };
            require_role(&route, &context.caller, Some(context.tenant))?;
        }
        let most = self.limit.unwrap_or(Limit::default().0.into());
        if !(1..=MOST_LISTED).contains(&most) {
            return Err(OperationError::invalid("the limit must be from 1 to 100,000"));
        }
        let request = ListRequest {
            tenant: context.tenant,
            within: context.destinations(),
            filter: &filter,
            zone: times::zone(self.time_zone)?,
            order: self.order,
            skip: cursor(self.cursor)?.unwrap_or_default(),
            most: most as usize,
            with_content: context.has_role(AccessRole::Downloader),
        };
        let list = Box::pin(RowList::read(&context.pool, &context.uploads, &request)).await?;
        match list.job {
            _ if !request.with_content => {}
            Some(job) => record_reading(context, ListRefusedRows::ROUTE.name, job).await?,
            None => {
                for destination in list.destinations.keys() {
                    record_reading(context, Self::ROUTE.name, *destination).await?;
                }
            }
        }
        Ok(list)
    }
}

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

/// Read the values that some rows have in the source now.
///
/// This runs the destination's query. Rows that it no longer returns are left out. If the destination encrypts its files
/// and keeps no clear text, only a row's key, amount and `find_by` columns are given, and only if it was refused or
/// returned, is invalid, or is found by `search`. Each request is recorded in the audit log.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReadRowValues {
    /// The destination's name or id.
    pub destination: String,
    /// The job whose parameters the query gets: its delivery key, id or id prefix. By default the job that found each row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The `id` of each row, up to 25,000.
    pub row_ids: Vec<Uuid>,
    /// The words by which the rows were found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub search: Option<String>,
    /// How long the query may take: 100 seconds by default, and at most.
    pub within_seconds: Option<u8>,
}

impl ReadRowValues {
    /// The requests for the values that were not `kept` of these rows.
    pub fn missing_in(rows: &[ListedRow], kept: &[RowValues], search: Option<&str>, seconds: Option<u8>) -> Vec<Self> {
        let known: HashSet<_> = kept.iter().flat_map(|from| from.rows.keys().map(|id| (*id, from.job))).collect();
        let mut missing = BTreeMap::<_, BTreeSet<_>>::new();
        for row in rows {
            let is_missing = |id: &Uuid| !known.contains(&(*id, row.job)) && !known.contains(&(*id, None));
            missing.entry(row.destination).or_default().extend(row.id.filter(is_missing));
        }
        let mut requests = Vec::new();
        for (destination, ids) in missing {
            requests.extend(Vec::from_iter(ids).chunks(MOST_ROWS).map(|ids| Self {
                destination: destination.to_string(),
                job: None,
                row_ids: ids.to_vec(),
                search: search.map(str::to_owned),
                within_seconds: seconds,
            }));
        }
        requests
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
        let job = match &self.job {
            Some(typed) => Some(jobs::find(&context.pool, context.job(typed).await?).await?),
            None => None,
        };
        let destination = with_queries(context, &self.destination).await?;
        if let Some(job) = job.as_ref().filter(|job| job.destination != destination.id) {
            return Err(OperationError::invalid(format!("the job {} goes to another destination", job.id)));
        }
        let within = Duration::from_secs(self.within_seconds.unwrap_or(MOST_SECONDS).clamp(1, MOST_SECONDS).into());
        let found_with = (job.as_ref().map(|job| &job.scope), self.search.as_deref());
        Box::pin(CurrentValues::read(&context.pool, &destination, &self.row_ids, found_with, within)).await
    }
}
