//! The rows to which a person limits a retry or a give-up.

use std::collections::HashSet;

use uuid::Uuid;
use waybill_rules::ids::{DestinationId, TenantId};
use waybill_rules::job::model::Job;
use waybill_rules::verbs::Plan;
use waybill_store::Pool;

use super::keys::{self, Key};
use super::records::active_ledgers_of;
use crate::action::{Action, JobRef};
use crate::error::OperationError;
use crate::message::Message;
use crate::words::{counted, grouped};

const MOST_SELECTED: usize = 10_000;

pub struct Selection {
    /// Each row's key if it was named by that, and the id that it would have in each of the destination's ledgers.
    rows: Vec<(Option<Key>, Vec<Uuid>)>,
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
        let records = active_ledgers_of(pool, TenantId(job.tenant), DestinationId(job.destination), None).await?;
        // With several queries, the keys are read as those of the first one that they fit.
        let mut readings = records.iter().map(|record| keys::named_rows(record, typed, key_file));
        let named = match (readings.next(), readings.find(Result::is_ok)) {
            (Some(Err(_)), Some(fitting)) | (Some(fitting), _) => fitting?,
            (None, _) => Vec::new(),
        };
        let ids_of = |key: &Key| {
            let fitting = records.iter().filter(|record| record.row_key.len() == key.len());
            fitting.flat_map(|record| keys::digests(record, std::slice::from_ref(key))).collect()
        };
        let by_id: HashSet<_> = ids.into_iter().flatten().collect();
        let by_key = named.into_iter().map(|(key, _)| (Some(key.clone()), ids_of(&key)));
        let rows: Vec<_> = by_key.chain(by_id.into_iter().map(|id| (None, vec![*id]))).collect();
        if !(1..=MOST_SELECTED).contains(&rows.len()) {
            let most = grouped(MOST_SELECTED as u64);
            return Err(OperationError::invalid(format!("select between 1 and {most} rows")));
        }
        Ok(Some(Self { rows }))
    }

    pub fn ids(&self) -> Vec<Uuid> {
        self.rows.iter().flat_map(|(_, ids)| ids).copied().collect()
    }

    /// Refuses a plan that does not cover exactly these rows. `limits` says which rows the verb can take.
    pub fn require_covered(&self, plan: &Plan, job: JobRef, limits: &str) -> Result<(), OperationError> {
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
        match keys_of(|count| count == 0).as_slice() {
            _ if others == 0 => Ok(()),
            [] => refuse("NoSuchRow", format!("{limits} That excludes {}.", counted(others as u64, "selected row"))),
            named => refuse("NoSuchRow", format!("{limits} That excludes {}.", keys::quoted(named))),
        }
    }
}
