//! Reads the refused and invalid rows of a delivery.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use waybill_rows::RowValues;
use waybill_rules::answers::{AnswerResult, codes};
use waybill_rules::ids::TenantId;
use waybill_rules::verbs::{Effect, Plan, Step};
use waybill_source::RowSecret;
use waybill_store::answers::read::{self, RowVerdict};
use waybill_store::answers::summaries::Standing;
use waybill_store::rows::ledgers::{self, Ledger};
use waybill_store::rows::search::{self, InvalidRow};
use waybill_store::{self as store, Pool};
use waybill_uploads::Uploads;

use super::keys::{Key, id_of};
use super::listed_row::ListedRow;
use super::values;
use crate::actions::action::JobRef;
use crate::answers::standing::Standings;
use crate::error::OperationError;
use crate::jobs;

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
        let files = Standings::read(pool, &[job.id]).await?.files(job.id);
        let end = skip.saturating_add(most.into());
        let mut items = verdicts(pool, &files, skip..end.saturating_add(1), false).await?;
        let next = (items.len() > most.into()).then(|| end.to_string());
        items.truncate(most.into());
        let invalid = if skip == 0 { search::invalid_rows(pool, job.id).await? } else { Vec::new() };
        let ledgers = ledgers::of_tenant(pool, TenantId(job.tenant), Some(job.destination)).await?;
        let wanted = items.iter().filter_map(|row| row.id).collect();
        let values = values::kept(pool, uploads, job.id, &ledgers, &wanted).await?;
        let keys = true_keys(&ledgers, &items);
        Ok(Self { items, next, invalid, values, keys, destination: job.destination })
    }

    /// Its refused and invalid rows, as a table lists them.
    pub fn lines(&self) -> Vec<ListedRow> {
        let refused = self.items.iter().map(|row| ListedRow::refused(row, self.destination, &self.keys));
        refused.chain(self.invalid.iter().map(|row| ListedRow::invalid(row, self.destination))).collect()
    }
}

/// One page of what the answers to these jobs have not accepted.
pub(super) async fn verdicts(
    pool: &Pool,
    files: &[Uuid],
    page: Range<u32>,
    with_whole_files: bool,
) -> Result<Vec<RowVerdict>, OperationError> {
    let mut rows = read::not_accepted(pool, files, page, with_whole_files).await?;
    let open: HashSet<_> = rows.iter().filter(|row| row.awaits_decision).map(|row| row.job).collect();
    let standings = Standings::read(pool, &Vec::from_iter(open)).await?;
    for row in &mut rows {
        row.reason_code = codes::explain(row.reader.as_deref(), &row.code, row.reason.as_deref());
        row.is_duplicate = codes::is_duplicate(row.reader.as_deref(), &row.code, row.reason.as_deref());
        row.awaits_decision &= allows_decision_by_row(standings.of_file(row.job));
    }
    Ok(rows)
}

/// True if a person may decide about the refused rows of a file one by one. A file without any answer was refused as
/// a whole, in an acknowledgment.
pub(super) fn allows_decision_by_row(file: Option<&Standing>) -> bool {
    file.is_none_or(|one| one.result != Some(AnswerResult::PartlyAccepted) || one.can_decide_by_row())
}

/// A partner may identify a row by a label or a line number. That counts as its key only if it hashes to the row's id.
pub(super) fn true_keys(ledgers: &[Ledger], rows: &[RowVerdict]) -> BTreeMap<Uuid, Key> {
    let secrets: Vec<_> = ledgers.iter().map(|ledger| RowSecret::new(&ledger.secret.0)).collect();
    let key_of = |row: &RowVerdict| {
        let (id, mut words) = (row.id?, row.row_key.iter().chain(&row.key));
        Some((id, words.find(|words| secrets.iter().any(|secret| id_of(secret, words) == id))?.clone()))
    };
    rows.iter().filter_map(key_of).collect()
}

/// Counts the duplicates and the returns among the refused rows that a plan sends again.
pub async fn count_refusals_in(pool: &Pool, plan: &mut Plan) -> Result<(), OperationError> {
    let sends_refused = |step: &&Step| matches!(step.effect, Effect::SendRefusedRows | Effect::SendRowsOfRefusedFile);
    for step in plan.steps.iter().filter(sends_refused) {
        let selected = Some(step.rows.ids.as_slice()).filter(|ids| !ids.is_empty());
        let mut refusals = store::verbs::refusal_codes(pool, step.subject, selected).await?;
        plan.returns +=
            refusals.iter().filter(|one| one.is_return).filter_map(|one| one.rows).sum::<i64>().unsigned_abs();
        refusals.retain(|one| codes::is_duplicate(one.reader.as_deref(), "", one.codes.as_deref()));
        let is_whole = step.effect == Effect::SendRowsOfRefusedFile && refusals.iter().any(|one| one.rows.is_none());
        let named: u64 = refusals.iter().filter_map(|one| one.rows).map(i64::unsigned_abs).sum();
        plan.duplicates += if is_whole { step.rows.count } else { named };
    }
    Ok(())
}
