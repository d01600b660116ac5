//! The rows to which a person limits a retry or a give-up.

use std::collections::{BTreeSet, HashSet};

use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::verbs::Plan;
use waybill_store::Pool;
use waybill_store::rows::decisions;
use waybill_store::rows::ledgers::Ledger;

use super::keys::{self, Key, SPELLING};
use super::ledgers::active_ledgers_of;
use crate::actions::action::{Action, JobRef};
use crate::actions::message::Message;
use crate::error::OperationError;
use crate::text::words::{counted, grouped};

pub const MOST_SELECTED: usize = 10_000;

pub struct Selection {
    /// Each row's key if it was named by that, and the id that it would have in each of the destination's ledgers.
    rows: Vec<(Option<Key>, Vec<Uuid>)>,
    ledgers: Vec<Ledger>,
}

impl Selection {
    /// `None` if the request has no field that selects rows. `typed` has the values of one key after another.
    pub async fn read(
        pool: &Pool,
        job: &Job,
        typed: Option<&[String]>,
        key_file: Option<&str>,
        ids: Option<&[Uuid]>,
    ) -> Result<Option<Self>, OperationError> {
        if typed.is_none() && key_file.is_none() && ids.is_none() {
            return Ok(None);
        }
        let typed = typed.unwrap_or_default();
        if typed.is_empty() && key_file.is_none() && ids.is_none() {
            return Err(OperationError::invalid(
                "the list of keys is empty, so nothing was done; to decide about the whole delivery, leave out `keys`",
            ));
        }
        let ledgers = active_ledgers_of(pool, TenantId(job.tenant), DestinationId(job.destination), None).await?;
        // With several queries, the keys are read as those of the first one that they fit.
        let mut readings = ledgers.iter().map(|ledger| keys::read(&ledger.row_key, typed, key_file));
        let mut named = match (readings.next(), readings.find(Result::is_ok)) {
            (Some(Err(_)), Some(fitting)) | (Some(fitting), _) => fitting?,
            (None, _) => Vec::new(),
        };
        named.sort();
        named.dedup();
        let mut rows: Vec<_> = named.iter().map(|key| (Some(key.clone()), Vec::new())).collect();
        let by_id: HashSet<_> = ids.into_iter().flatten().collect();
        rows.extend(by_id.into_iter().map(|id| (None, vec![*id])));
        if !(1..=MOST_SELECTED).contains(&rows.len()) {
            let most = grouped(MOST_SELECTED as u64);
            return Err(OperationError::invalid(format!("select between 1 and {most} rows")));
        }
        for ledger in &ledgers {
            for ((_, ids), (_, id)) in rows.iter_mut().zip(keys::resolve(pool, ledger, named.clone()).await?) {
                ids.push(id);
            }
        }
        Ok(Some(Self { rows, ledgers }))
    }

    pub fn ids(&self) -> Vec<Uuid> {
        // Two spellings can mean the same row.
        let ids: BTreeSet<_> = self.rows.iter().flat_map(|(_, ids)| ids).copied().collect();
        ids.into_iter().collect()
    }

    /// Refuses a plan that does not cover exactly these rows. `limits` says which rows the verb can take.
    pub async fn require_covered(
        &self,
        pool: &Pool,
        plan: &Plan,
        job: JobRef,
        limits: &str,
    ) -> Result<(), OperationError> {
        let covered: HashSet<_> = plan.steps.iter().flat_map(|step| &step.rows.ids).collect();
        let matches = |ids: &[Uuid]| ids.iter().filter(|id| covered.contains(id)).count();
        let refuse = |code, text: String| {
            let message = Message::new(format!("Nothing was changed. {text}")).see(Action::Explain(job));
            Err(OperationError::conflict(code, message))
        };
        let keys_of = |count: fn(usize) -> bool| -> Vec<Key> {
            self.rows.iter().filter(|(_, ids)| count(matches(ids))).filter_map(|(key, _)| key.clone()).collect()
        };
        if let ambiguous @ [_, ..] = keys_of(|count| count > 1).as_slice() {
            let keys = keys::quoted(ambiguous);
            return refuse(
                "SeveralRows",
                format!("Several queries have a row with the key {keys}. Select it in the console."),
            );
        }
        let others = self.rows.iter().filter(|(_, ids)| matches(ids) == 0).count();
        if others == 0 {
            return Ok(());
        }
        let known = keys::known(pool, &self.ids()).await?;
        let unknown = self.rows.iter().filter(|(_, ids)| !ids.iter().any(|id| known.contains(id)));
        if let unknown @ [_, ..] = unknown.filter_map(|(key, _)| key.clone()).collect::<Vec<_>>().as_slice() {
            let (quoted, suggestion) = (keys::quoted(unknown), keys::suggestion(pool, &self.ledgers, unknown).await?);
            let columns: Vec<_> = self.ledgers.iter().map(|ledger| ledger.row_key.join(" and ")).collect();
            let text = format!(
                "The ledger has no row with the key {quoted}.{suggestion} A key is the value of {}. {SPELLING}",
                columns.join(", or of ")
            );
            return refuse("NoSuchRow", text);
        }
        let excluded = match keys_of(|count| count == 0).as_slice() {
            [] => counted(others as u64, "selected row"),
            named => keys::quoted(named),
        };
        let uncovered: Vec<_> = self.ids().into_iter().filter(|id| !covered.contains(id)).collect();
        let advice = if decisions::rows_awaiting_decision(pool, &uncovered).await?.is_empty() {
            ""
        } else {
            " To send a row that is on hold, was missed or is in doubt after a restore, use `waybill row resend`."
        };
        refuse("NoSuchRow", format!("{limits} That excludes {excluded}.{advice}"))
    }
}
