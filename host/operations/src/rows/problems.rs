//! Reads the refused and invalid rows of a delivery, with their values.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_plugin::Destination;
use waybill_rows::RowValues;
use waybill_rules::answers::codes;
use waybill_rules::ids::{DestinationId, JobId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::rows::RowRules;
use waybill_rules::verbs::{Effect, Plan, Step};
use waybill_source::RowSecret;
use waybill_store::answers::read::{self, RowVerdict};
use waybill_store::answers::summaries::Standing;
use waybill_store::rows::records::{self, Record};
use waybill_store::rows::search::{self, InvalidRow};
use waybill_store::{self as store, Pool};
use waybill_uploads::Uploads;

use super::keys::{Key, id_of};
use crate::action::JobRef;
use crate::error::OperationError;
use crate::jobs::{self, kept};
use crate::message::Message;
use crate::standing::Standings;

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ProblemRows {
    /// What the partner has named and not accepted.
    pub items: Vec<RowVerdict>,
    /// The cursor of the next page. Null on the last one.
    pub next: Option<String>,
    /// The rows that were left out of the file, because the builder fails on them. Only the first page has them.
    #[serde(default)]
    pub invalid: Vec<InvalidRow>,
    /// The values of these rows, as far as they were kept for an approver. `row.values` reads others from the source.
    #[serde(default)]
    pub values: Vec<RowValues>,
    /// The values of each row's key, by the row's id, if the partner has quoted them or a balance has found them.
    #[serde(default)]
    pub keys: BTreeMap<Uuid, Vec<String>>,
    #[serde(default)]
    pub destination: Uuid,
}

impl ProblemRows {
    pub async fn read(
        pool: &Pool,
        uploads: &Uploads,
        job: JobRef,
        skip: u32,
        most: u16,
    ) -> Result<Self, OperationError> {
        let job = jobs::find(pool, job).await?;
        let standings = Standings::read(pool, &[job.id]).await?;
        let mut items = verdicts(pool, &standings.files(job.id), skip, most + 1).await?;
        let next = (items.len() > most.into()).then(|| skip.saturating_add(most.into()).to_string());
        items.truncate(most.into());
        for row in &mut items {
            row.awaits_decision &=
                standings.of_file_in(JobId(job.id), row.job).is_some_and(Standing::can_decide_by_row);
        }
        let invalid = if skip == 0 { search::invalid_rows(pool, job.id).await? } else { Vec::new() };
        let records = records::of_tenant(pool, TenantId(job.tenant), Some(job.destination)).await?;
        let wanted = items.iter().filter_map(|row| row.id).collect();
        let (values, keys) = (kept_values(pool, uploads, &job, &records, &wanted).await?, true_keys(&records, &items));
        Ok(Self { items, next, invalid, values, keys, destination: job.destination })
    }

    /// Adds the next page.
    pub fn append(&mut self, more: Self) {
        self.items.extend(more.items);
        self.values.extend(more.values);
        self.keys.extend(more.keys);
        self.next = more.next;
    }

    pub fn ids_without_values(&self) -> Vec<Uuid> {
        let all = self.items.iter().filter_map(|row| row.id).chain(self.invalid.iter().map(|row| row.id));
        all.filter(|id| self.values.iter().all(|values| !values.rows.contains_key(id))).collect()
    }
}

async fn verdicts(pool: &Pool, files: &[Uuid], skip: u32, most: u16) -> Result<Vec<RowVerdict>, OperationError> {
    let mut rows = read::not_accepted(pool, files, skip..skip.saturating_add(most.into()), false).await?;
    for row in &mut rows {
        row.reason_code = codes::explain(row.reader.as_deref(), &row.code, row.reason.as_deref());
        row.is_duplicate = codes::is_duplicate(row.reader.as_deref(), &row.code, row.reason.as_deref());
    }
    Ok(rows)
}

/// A partner may identify a row by a label or a line number. That counts as its key only if it hashes to the row's id.
fn true_keys(records: &[Record], rows: &[RowVerdict]) -> BTreeMap<Uuid, Key> {
    let secrets: Vec<_> = records.iter().map(|record| RowSecret::new(&record.secret.0)).collect();
    let key_of = |row: &RowVerdict| {
        let (id, mut words) = (row.id?, row.row_key.iter().chain(&row.key));
        Some((id, words.find(|words| secrets.iter().any(|secret| id_of(secret, words) == id))?.clone()))
    };
    rows.iter().filter_map(key_of).collect()
}

async fn kept_values(
    pool: &Pool,
    uploads: &Uploads,
    job: &Job,
    records: &[Record],
    wanted: &HashSet<Uuid>,
) -> Result<Vec<RowValues>, OperationError> {
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let tables = kept::rows_of_delivery(pool, uploads, job.id).await?;
    let terms = store::registered_terms(pool, TenantId(job.tenant), DestinationId(job.destination)).await?;
    let rules = terms.map(|terms| RowRules::from_stored(&terms.rules)).transpose()?.unwrap_or_default();
    let mut all = Vec::new();
    for record in records {
        let own = tables.iter().filter(|table| table.query == record.query);
        all.extend(own.map(|table| RowValues::kept(record, rules.queries.get(&record.query), table, wanted)));
    }
    all.retain(|values| !values.rows.is_empty());
    Ok(all)
}

/// Reads these rows from the source, with the parameters of a job. Rows that its queries no longer return are left out.
pub async fn current_values(
    pool: &Pool,
    destination: &Destination,
    job: &Job,
    ids: &[Uuid],
    within: Duration,
) -> Result<Vec<RowValues>, OperationError> {
    let refuse = |why: String| OperationError::conflict("SourceUnreadable", Message::new(why));
    let records = records::of_tenant(pool, TenantId(job.tenant), Some(destination.id)).await?;
    let (mut all, until) = (Vec::new(), tokio::time::Instant::now() + within);
    for wanted in search::by_ledger(pool, ids).await? {
        let Some(record) = records.iter().find(|one| one.id == wanted.record && !one.is_retired) else { continue };
        let read = tokio::time::timeout_at(until, RowValues::current(destination, record, &job.scope, &wanted)).await;
        let read = read.map_err(|_| refuse(format!("The query took longer than {} seconds.", within.as_secs())))?;
        all.push(read.map_err(|error| refuse(crate::words::sentence(&error.to_string())))?);
    }
    Ok(all)
}

/// How many of the refused rows that a plan sends again the partner has called duplicates.
pub async fn duplicates_in(pool: &Pool, plan: &Plan) -> Result<u64, OperationError> {
    let sends_refused = |step: &&Step| matches!(step.effect, Effect::SendRefusedRows | Effect::SendRowsOfRefusedFile);
    let mut duplicates = 0;
    for step in plan.steps.iter().filter(sends_refused) {
        let selected = Some(step.rows.ids.as_slice()).filter(|ids| !ids.is_empty());
        let mut refusals = store::verbs::refusal_codes(pool, step.subject, selected).await?;
        refusals.retain(|one| codes::is_duplicate(one.reader.as_deref(), "", one.codes.as_deref()));
        let is_whole = step.effect == Effect::SendRowsOfRefusedFile && refusals.iter().any(|one| one.rows.is_none());
        let named: u64 = refusals.iter().filter_map(|one| one.rows).map(i64::unsigned_abs).sum();
        duplicates += if is_whole { step.rows.count } else { named };
    }
    Ok(duplicates)
}
