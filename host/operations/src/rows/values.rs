//! Reads the values of some rows, and shows no more of them than their file would.

use std::collections::HashSet;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;
use waybill_plugin::Destination;
use waybill_rows::RowValues;
use waybill_rules::answers::AnswerResult;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::rows::RowRules;
use waybill_store::rows::ledgers::{self, Ledger};
use waybill_store::rows::lists::{self, RowInLedger};
use waybill_store::rows::owed::WhyOwed;
use waybill_store::rows::search;
use waybill_store::{self as store, Pool};
use waybill_uploads::Uploads;

use super::matching;
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::jobs::kept;

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CurrentValues {
    /// One entry for each query.
    pub values: Vec<RowValues>,
    /// The destination encrypts its files and keeps no clear text. Then only a row's key, amount and `find_by` columns
    /// are given, and only if it was refused or returned, is invalid, or is found by `search`.
    #[serde(default)]
    pub is_restricted: bool,
    /// Why the rows of some jobs were not read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why_incomplete: Option<String>,
}

impl CurrentValues {
    /// Reads these rows from the source, with the parameters in `scope`, or else with those of the jobs that found them.
    /// Rows that the queries no longer return are left out.
    pub async fn read(
        pool: &Pool,
        destination: &Destination,
        ids: &[Uuid],
        (scope, search): (Option<&Value>, Option<&str>),
        within: Duration,
    ) -> Result<Self, OperationError> {
        let ledgers = ledgers::of_tenant(pool, TenantId(destination.tenant), Some(destination.id)).await?;
        let mut all = Self { is_restricted: lists::hides_values(pool, destination.id).await?, ..Self::default() };
        let ids = if all.is_restricted { &rows_to_name(pool, &ledgers, ids, search).await? } else { ids };
        let until = tokio::time::Instant::now() + within;
        for wanted in search::by_ledger(pool, ids).await? {
            let Some(ledger) = ledgers.iter().find(|one| one.id == wanted.ledger && !one.is_retired) else { continue };
            let scope = scope.or(wanted.scope.as_ref()).unwrap_or(&Value::Null);
            match tokio::time::timeout_at(until, RowValues::current(destination, ledger, scope, &wanted)).await {
                Ok(Ok(values)) => all.add(values),
                Ok(Err(error)) => all.why_incomplete = Some(crate::text::words::sentence(&error.to_string())),
                Err(_) => {
                    all.why_incomplete = Some(format!("The query took longer than {} seconds.", within.as_secs()));
                    break;
                }
            }
        }
        match all.why_incomplete.take_if(|_| all.values.is_empty()) {
            Some(why) => Err(OperationError::conflict("SourceUnreadable", Message::new(why))),
            None => Ok(all),
        }
    }

    fn add(&mut self, mut more: RowValues) {
        if self.is_restricted {
            more.keep_identifying_columns();
        }
        match self.values.iter_mut().find(|one| one.query == more.query && one.columns == more.columns) {
            Some(same_query) => same_query.rows.append(&mut more.rows),
            None => self.values.push(more),
        }
    }

    /// Adds the answer to another request, or the reason why it failed.
    pub fn extend(&mut self, answer: Result<Self, String>) {
        let more = answer.unwrap_or_else(|why| Self { why_incomplete: Some(why), ..Self::default() });
        self.values.extend(more.values);
        self.is_restricted |= more.is_restricted;
        self.why_incomplete = self.why_incomplete.take().or(more.why_incomplete);
    }
}

/// True if a person must be able to recognize the row, even if its file cannot be read.
pub(super) fn needs_naming(row: &RowInLedger) -> bool {
    row.was_refused || row.verdict == Some(AnswerResult::Refused) || row.why == Some(WhyOwed::Bad)
}

/// Those of the rows that need naming, or that a search for this text finds.
async fn rows_to_name(
    pool: &Pool,
    ledgers: &[Ledger],
    ids: &[Uuid],
    search: Option<&str>,
) -> Result<Vec<Uuid>, OperationError> {
    let mut found = HashSet::new();
    if let Some(text) = search {
        found.extend(matching::of_text(pool, ledgers, text).await?.rows.iter().map(|one| one.id));
    }
    let rows = lists::describe(pool, ids).await?;
    Ok(rows.iter().filter(|row| needs_naming(row) || found.contains(&row.id)).map(|row| row.id).collect())
}

/// The values of the wanted rows, as far as they were kept with a job's file for its approver.
pub(super) async fn kept(
    pool: &Pool,
    uploads: &Uploads,
    job: Uuid,
    ledgers: &[Ledger],
    wanted: &HashSet<Uuid>,
) -> Result<Vec<RowValues>, OperationError> {
    let tables = if wanted.is_empty() { Vec::new() } else { kept::rows_of_delivery(pool, uploads, job).await? };
    let found = if tables.is_empty() { None } else { store::find_job(pool, job).await? };
    let Some(job) = found else { return Ok(Vec::new()) };
    let terms = store::registered_terms(pool, TenantId(job.tenant), DestinationId(job.destination)).await?;
    let rules = terms.map(|terms| RowRules::from_stored(&terms.rules)).transpose()?.unwrap_or_default();
    let mut all = Vec::new();
    for ledger in ledgers.iter().filter(|ledger| ledger.destination == job.destination) {
        let own = tables.iter().filter(|table| table.query == ledger.query);
        all.extend(own.map(|table| RowValues::kept(ledger, rules.queries.get(&ledger.query), table, wanted)));
    }
    all.retain(|values| !values.rows.is_empty());
    Ok(all)
}
